"""Converts the values of programs to bytes and back.

codecs           the codecs for the values of a handle
round_trip       finds the part of a value that a codec would change
unreadable       values that another program wrote in another format
pickles          pickles nearly any object
load_check       finds out whether a pickle can be loaded
views            pickles a slice of an Arrow table or a tensor without the rest of it
arrays           pickles all rows of an array in one pass
iterators        pickles `itertools.count`, and loads the iterators that Python no longer pickles
type_hints       reads and pickles annotations, and the objects of `typing`
bytecode         tags pickled bytecode with its Python version
classes          classes that other processes cannot import by name
defaults         the values of fields that a newer version of a class has added
unloadable       stands in for a field that cannot be loaded, until an upgrade replaces it
origins          recognizes a function, whether its file is run or imported
copies           maps received values to the receiving program's classes
legacy_handles   loads the durable actor handles that early versions stored
"""
