"""The commands that test raycons, and show how it works.

demo                         `raycons demo`
demo_compare                 `raycons demo --compare`
chaos, chaos_transactions    faults on real clusters
chaos_losses                 the loss of Ray and all disks
isolation                    hides the user's Ray, data and archive from these and the benches
proofs                       prints the proofs of a run
simulate, mutants, explore   the simulator, its planted bugs, and model checking
check                        checks a recorded history
report                       writes the results of benches as a page
"""
