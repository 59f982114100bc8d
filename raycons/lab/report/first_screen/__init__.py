"""The top of a report: the ranking, the cards, the first charts, and the shared setup.

best_setups        the ranking
highlights         the cards and charts below it
headlines          their single values and claims
operating_points   the latency at a light load, and the highest rates
shared_setup       the settings that all cases share
"""
