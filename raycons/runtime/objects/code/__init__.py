"""The program's code, from `start` to a member.

definition   makes the operation that installs a class
checks       refuses a class that cannot be replicated
bundles      sends the program's classes and functions by value
member_code  one version of that code in a member
unpickling   loads the pickles that use it
modules      lets a method find it in `sys.modules`
packages     checks that a member has the same package as the program
"""
