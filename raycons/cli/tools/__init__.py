"""The commands that test raycons, and show how it works.

demo                         `raycons demo`
demo_compare                 `raycons demo --compare`
chaos, chaos_transactions    faults on real clusters
chaos_losses                 the fault that destroys Ray and all disks
isolation                    keeps demos and benchmarks from the user's Ray, data and archive
proofs                       prints the measurements, the proofs and the verdict of a run
simulate, mutants, explore   the simulator, its planted bugs, and model checking
check                        checks a recorded history
report                       turns benchmark results into a web page
report_experiments           reads saved experiments for that page
"""
