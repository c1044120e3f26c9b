"""The parts of scripts/test.py that run no test."""
