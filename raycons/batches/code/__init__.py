"""The function of a batch: its stored form, and a fingerprint that changes with its results.

functions       the stored function, with the modules of its program
references      the ObjectRefs and actor handles that it holds
fingerprint     a digest of all that decides its results
contents        splits values into their content
instructions    what its bytecode reads and changes
side_effects    the variables that it writes when it runs
module_source   the statements that define the variables of a module
"""
