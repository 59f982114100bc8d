"""Measures how soon changes reach their watchers.

cases       the numbers of watchers
measuring   measures one case
"""
