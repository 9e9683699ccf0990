"""The Python client in real application servers, which fork, patch or starve its threads."""
