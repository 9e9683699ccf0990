"""The parts of `test_comparison.py`: the programs that call, the faults, and the trial that puts both together."""
