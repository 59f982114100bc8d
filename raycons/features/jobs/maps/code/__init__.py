"""The function of a batch: its stored form, and a fingerprint that changes with its results.

functions       the stored function, with the modules of its program
references      the ObjectRefs and actor handles that it holds
snapshot        its version, and what workers need to run this version
fingerprint     a digest of all that decides its results
reach           the variables, functions and imports that a fingerprint passes
assignments     the values that the program has assigned in its modules
imports         the modules that an import would load
contents        splits values into their content
instructions    what its bytecode reads and changes
side_effects    the variables that it writes when it runs
module_source   the statements that define the variables of a module
module_text     the text of a module, and whether it was edited after its import
"""
