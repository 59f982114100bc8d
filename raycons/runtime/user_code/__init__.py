"""A user's code in other processes. Jobs, replicated classes, durable actors and the laboratory
share one answer to each of three questions.

Which modules are the program's?

program         tells the program's own modules from installed packages
imports         the modules that an import would load

How are they sent?

by_value        pickles classes and functions with their bytecode, for members
stored_modules  stores the text of modules, for the workers of a job
assignments     the values that the program has assigned in those modules
bundle          a protocol of the laboratory, with its modules by value or as text
snapshot        a job's function, with what workers need to run exactly its version

Have they changed?

outline         names the edits of a replicated or durable class since it was stored
statements      digests of the statements that give a name its value
fingerprint     a digest of everything that determines the results of a function or class
parts           digests that name the edits of a job's function, and cover its ObjectRefs
class_code      the narrower digests that 0.9.0 stored for classes
reach           records the variables, functions and imports that a function can reach
contents        breaks values into parts, for comparing and hashing
released_names  the names that these digests have for the classes and modules of raycons
instructions    finds what a function's bytecode reads and changes
side_effects    finds the variables that a function writes when it runs
module_source   the statements that define the variables of a module
module_text     the text of a module, and whether it was edited after its import
"""
