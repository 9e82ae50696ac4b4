"""Finds the places in the Rust source that can be mutated."""

import hashlib
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

SCOPE = [
    "core/src/raft", "core/src/wal", "core/src/replica", "core/src/store",
    "net/src/host", "net/src/peer", "net/src/http2", "net/src/api/v3/watch",
    "net/src/api/v3/keep_alive.rs", "net/src/api/v3/listing.rs", "net/src/api/v3/snapshot.rs",
    "net/src/api/v3/stream.rs",
    "core/src/backup", "core/src/history", "core/src/history.rs", "net/src/arbitration", "net/src/procedures",
]
# Tests, and code that only the simulator's checks or the fuzzer call.
NOT_PRODUCT = re.compile(r"/tests(/|\.rs)|_tests\.rs|/difference\.rs|/hostile\.rs|/golden\.rs")
COMPARISONS = {"<": ["<=", ">"], "<=": ["<", ">="], ">": [">=", "<"], ">=": [">", "<="], "==": ["!="], "!=": ["=="]}
STATEMENTS = {"call_expression", "assignment_expression", "compound_assignment_expr", "try_expression"}
# In a replacement: the path of the switch, and the number of the mutant.
SWITCH, NUMBER = "@SWITCH@", "@NUMBER@"


@dataclass(frozen=True)
class Site:
    """One small change to the source."""

    # Stays the same while the function's name and the changed text do.
    id: str
    path: str
    function: str
    line: int
    function_lines: range
    span: range
    change: str
    replacement: str

    def overlaps(self, other: Site) -> bool:
        return self.path == other.path and self.span.start < other.span.stop and other.span.start < self.span.stop


def text(node: Node | None) -> str:
    return node.text.decode() if node and node.text else ""


def field(node: Node, name: str) -> str:
    return text(node.child_by_field_name(name))


def is_condition_of(node: Node, parent: Node) -> bool:
    return parent.type == "if_expression" and parent.child_by_field_name("condition") == node


def is_step_by_one(node: Node, parent: Node) -> bool:
    if text(node) != "1":
        return False
    if parent.type == "arguments" and parent.parent:
        return bool(re.search(r"\.(saturating|checked|wrapping)_(add|sub)$", field(parent.parent, "function")))
    return field(parent, "operator") in ("+", "-", "+=", "-=")


def mutations(node: Node, parent: Node) -> Iterator[tuple[str, str]]:
    """For each way to mutate a node: a description, and the code that replaces the node."""
    source, operator = text(node), field(node, "operator")
    if node.type == "binary_expression":
        left, right = field(node, "left"), field(node, "right")
        for other in COMPARISONS.get(operator, []):
            pick = f"{SWITCH}::pick({NUMBER}, *left {operator} *right, *left {other} *right)"
            yield f"`{source}` uses {other}", f"(match (&({left}), &({right})) {{ (left, right) => {pick} }})"
    constants = []
    if is_condition_of(node, parent) and not node.type.startswith("let_"):
        constants = ["true", "false"]
    elif parent.type == "let_chain" and node.type != "let_condition":
        constants = ["true"]
    elif parent.type == "binary_expression":
        constants = {"&&": ["true"], "||": ["false"]}.get(field(parent, "operator"), [])
    for constant in constants:
        yield f"`{source}` is {constant}", f"{SWITCH}::pick({NUMBER}, {source}, {constant})"
    if node.type == "integer_literal" and is_step_by_one(node, parent):
        whole = parent.parent if parent.type == "arguments" else parent
        yield f"`{text(whole)}` uses 0", f"(if {SWITCH}::is_active({NUMBER}) {{ 0 }} else {{ 1 }})"
    if node.type == "expression_statement" and node.named_children[0].type in STATEMENTS:
        yield f"`{source}` is dropped", f"if !{SWITCH}::is_active({NUMBER}) {{ {source} }}"


def is_exempt(node: Node) -> bool:
    """Conditional code, constant code, planted bugs and assertions of invariants are not mutated."""
    attribute = node.prev_named_sibling
    while attribute and attribute.type in ("attribute_item", "line_comment"):
        if re.match(r"#\[cfg\(|/// Panics if|/// The mistake of|/// One member's state goes wrong", text(attribute)):
            return True
        attribute = attribute.prev_named_sibling
    if node.parent and field(node.parent, "operator") == "&&" and field(node.parent, "left").startswith("Bug::"):
        return True
    if node.parent and node.parent.child_by_field_name("consequence") == node:
        return bool(re.search(r"(?<!!)Bug::\w+\.is_planted", field(node.parent, "condition")))
    modifiers = [text(child) for child in node.named_children if child.type == "function_modifiers"]
    return node.type in ("const_item", "static_item") or "const" in modifiers


def walk(parent: Node, function: Node | None) -> Iterator[tuple[Node, Node, Node]]:
    """Each node in a function, with its parent and that function."""
    for node in parent.named_children:
        if node.type.endswith("comment") or is_exempt(node):
            continue
        if function and "is_planted" not in text(node):
            yield node, parent, function
        yield from walk(node, node if node.type == "function_item" else function)


def sites_of(root: Path, path: str) -> Iterator[Site]:
    tree = Parser(Language(tree_sitter_rust.language())).parse((root / path).read_bytes())
    seen: Counter[str] = Counter()
    for node, parent, function in walk(tree.root_node, None):
        for description, replacement in mutations(node, parent):
            name, change = field(function, "name"), " ".join(description.split())
            key = f"{path} {name} {change}"
            seen[key] += 1
            # Later lines keep their numbers, for compiler errors and panics.
            padding = "\n" * (text(node).count("\n") - replacement.count("\n"))
            yield Site(
                id=hashlib.sha256(f"{key} {seen[key]}".encode()).hexdigest()[:8],
                path=path,
                function=name,
                line=node.start_point[0] + 1,
                function_lines=range(function.start_point[0] + 1, function.end_point[0] + 2),
                span=range(node.start_byte, node.end_byte),
                change=change,
                replacement=replacement + padding,
            )


def all_sites(root: Path) -> list[Site]:
    files = [file for part in SCOPE for file in ([root / part] if ".rs" in part else (root / part).rglob("*.rs"))]
    paths = sorted(str(file.relative_to(root)) for file in files)
    return [site for path in paths if not NOT_PRODUCT.search(path) for site in sites_of(root, path)]


def draw(sites: list[Site], sample: int, count: int) -> list[Site]:
    """A uniform sample without overlaps. A change to the source replaces only the mutants that it touches."""
    drawn: list[Site] = []
    for site in sorted(sites, key=lambda site: hashlib.sha256(f"{sample} {site.id}".encode()).digest()):
        if len(drawn) < count and not any(site.overlaps(other) for other in drawn):
            drawn.append(site)
    return drawn
