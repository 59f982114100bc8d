"""Makes ordinary Python give the same results on every member, from format 10 on.

sources        the date and the random numbers of a call
substitutes    the functions of `time`, `datetime`, `random`, `uuid` and numpy that use them
references     replaces the real functions where code has stored a reference to them
sets           sets whose order is the same in every process
variables      the program's global variables, which are state if a call changes them
mutations      notices that a query has changed the object
plain_objects  applies these rules to the object of a `FakeClock`

No such list is complete, so `saving.comparison` catches the rest.
"""
