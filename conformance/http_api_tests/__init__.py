"""The parts of conformance/http_api."""
