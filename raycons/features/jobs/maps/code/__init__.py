"""The function of a batch: its stored form, and a fingerprint that changes with its results.

functions       the stored function, with the program's own modules
references      checks the ObjectRefs and actor handles that the function holds
snapshot        the function's version, and what workers need to run exactly that version
fingerprint     a digest of everything that determines the function's results
reach           records the variables, functions and imports that the function can reach
assignments     the values that the program has assigned in its modules
imports         the modules that an import would load
contents        breaks values into parts, for comparing and hashing
instructions    finds what a function's bytecode reads and changes
side_effects    finds the variables that a function writes when it runs
module_source   the statements that define the variables of a module
module_text     the text of a module, and whether it was edited after its import
"""
