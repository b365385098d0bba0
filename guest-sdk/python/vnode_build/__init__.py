"""The parts of build.py. They run in the Python of the machine, not in a component."""
