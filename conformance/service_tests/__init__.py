"""The parts of conformance/services."""
