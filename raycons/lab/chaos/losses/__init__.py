"""The fault `everything`: Ray and all disks are lost, and a job continues from its archive.

run       the losses, and the report
job       the program: it starts Ray and the cluster, works, and is run again after each loss
files     its job over files, and the reader of that job's output
journal   what the job was told, in a file that outlives it, and the proofs about that
"""
