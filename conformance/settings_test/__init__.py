"""The parts of conformance/settings."""
