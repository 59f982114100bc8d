"""Keeps the imports and the pickles of earlier releases working.

moved          the table of modules and names that have moved since a release
importing      the import hook that applies this table
classes        pickles a moved class under the path that it had in a release
constructors   lets earlier releases load pickles of classes that they lack
"""
