"""The fault `everything`: Ray and all disks are lost, and a job resumes from its archive.

run       the losses, and the report
job       the program under test, which is rerun after each loss
files     its job over files, and a reader that keeps checking the output
journal   records what was acknowledged to the job, and checks it afterward
"""
