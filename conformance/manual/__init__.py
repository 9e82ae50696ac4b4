"""What `conformance/documents` needs to test the manual: a parser, three hosts, and the scenes on them."""

from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
