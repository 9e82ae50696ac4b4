//! The first document of a YAML file as a tree with line numbers.
//!
//! Scalars keep their spelling, because what `010` or `off` means depends on the setting. Mappings
//! keep duplicate keys, so that the caller can warn of them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use granit_parser::{ErrorKind, Event, Parser, ScalarStyle, StrInput};

/// Limits the nesting of collections, including what aliases add to it.
const HEIGHT_MAX: usize = 64;
/// Limits the entries that merge keys (`<<`) copy in one file.
const MERGED_MAX: usize = 100_000;
/// Limits the comments that [`separate_comments`] repairs, since each costs a pass over the file.
const REPAIRS_MAX: usize = 200;

/// A value of the document.
#[derive(Debug)]
pub(super) enum Node {
    /// Nothing, `~` or `null`.
    Null,
    /// An unquoted scalar, which may be a number or a boolean.
    Plain(String),
    /// A scalar that is a string whatever it contains.
    Quoted(String),
    List(Vec<Rc<Self>>),
    Map(Vec<Entry>),
}

/// A key of a mapping and its value.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: Rc<str>,
    pub(super) line: usize,
    pub(super) value: Rc<Node>,
}

/// The first document of a file.
pub(super) struct Document {
    pub(super) root: Rc<Node>,
    /// The line where the root begins.
    pub(super) line: usize,
    /// The first line with content after this document, if there is one.
    pub(super) next_document: Option<usize>,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, as Windows PowerShell writes it.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest).ok(),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest).ok(),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    text.filter(|text| !text.contains('\0')).ok_or_else(|| {
        "it is neither UTF-8 nor UTF-16 with a byte order mark. Save it as UTF-8".to_string()
    })
}

/// Parses the first document. Errors in later ones do not matter, as in etcd.
pub(super) fn parse(text: &str) -> Result<Document, String> {
    let text = separate_comments(text.to_string());
    let mut reader =
        Reader { events: Parser::new_from_str(&text), anchors: BTreeMap::new(), merged: 0 };
    let (root, line) = loop {
        match reader.event()? {
            (Event::StreamStart { .. } | Event::DocumentStart { .. }, _) => {}
            (Event::StreamEnd { .. }, line) => break (Rc::new(Node::Null), line),
            (event, line) => break (reader.node(event, line)?.0, line),
        }
    };
    let next_document = reader.events.find_map(|event| match event {
        Ok((Event::Scalar { value, .. }, span)) if !is_null(&value) => Some(span.start.line()),
        Ok(_) => None,
        Err(error) => Some(error.marker().line()),
    });
    Ok(Document { root, line, next_document })
}

/// Inserts the space that YAML requires before a comment, and that etcd does not: `'a'# comment`.
fn separate_comments(mut text: String) -> String {
    for _ in 0..REPAIRS_MAX {
        let error = Parser::new_from_str(&text).find_map(Result::err);
        let error = error.filter(|error| matches!(error.kind(), ErrorKind::CommentNotSeparated));
        match error.and_then(|error| text.char_indices().nth(error.marker().index())) {
            Some((at, '#')) => text.insert(at, ' '),
            _ => break,
        }
    }
    text
}

fn is_null(plain: &str) -> bool {
    matches!(plain, "" | "~" | "null" | "Null" | "NULL")
}

/// A node, and how many levels of collections it has.
type Built = (Rc<Node>, usize);

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Built>,
    merged: usize,
}

impl<'a> Reader<'a> {
    /// The next event and its line.
    fn event(&mut self) -> Result<(Event<'a>, usize), String> {
        match self.events.next() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => {
                Err(format!("line {}: invalid YAML: {}", error.marker().line(), error.info()))
            }
            None => Err("the YAML ends unexpectedly".into()),
        }
    }

    /// Reads the node that begins with `event`. The parser limits how deep this recurses.
    fn node(&mut self, event: Event<'a>, line: usize) -> Result<Built, String> {
        let anchor = event.anchor_id();
        let (node, height) = match event {
            Event::Scalar { value: text, style, tag, .. } => {
                let is_string = tag.is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
                match matches!(style, ScalarStyle::Plain { .. }) && !is_string {
                    true if is_null(&text) => (Node::Null, 0),
                    true => (Node::Plain(text.into()), 0),
                    false => (Node::Quoted(text.into()), 0),
                }
            }
            Event::SequenceStart { .. } => self.list()?,
            Event::MappingStart { .. } => self.map()?,
            Event::Alias { anchor_id, .. } => {
                let target = self.anchors.get(&anchor_id).cloned();
                return target.ok_or_else(|| format!("line {line}: an alias refers to itself"));
            }
            _ => return Err(format!("line {line}: invalid YAML: expected a value")),
        };
        if height > HEIGHT_MAX {
            return Err(format!("line {line}: values are nested more than {HEIGHT_MAX} deep"));
        }
        let built = (Rc::new(node), height);
        self.anchors.extend(anchor.map(|anchor| (anchor, built.clone())));
        Ok(built)
    }

    fn list(&mut self) -> Result<(Node, usize), String> {
        let (mut items, mut height) = (Vec::new(), 0);
        loop {
            let (item, below) = match self.event()? {
                (Event::SequenceEnd { .. }, _) => return Ok((Node::List(items), height + 1)),
                (event, line) => self.node(event, line)?,
            };
            items.push(item);
            height = height.max(below);
        }
    }

    fn map(&mut self) -> Result<(Node, usize), String> {
        let (mut entries, mut sources, mut height) = (Vec::new(), Vec::new(), 0);
        loop {
            let (key, line) = match self.event()? {
                (Event::MappingEnd { .. }, _) => break,
                (event, line) => (self.node(event, line)?.0, line),
            };
            let (event, value_line) = self.event()?;
            let (value, below) = self.node(event, value_line)?;
            height = height.max(below);
            match (&*key, &*value) {
                (Node::Plain(key), Node::List(maps)) if key == "<<" => {
                    self.count_merged(maps.len(), line)?;
                    sources.extend(maps.iter().map(|map| (map.clone(), line)));
                }
                (Node::Plain(key), _) if key == "<<" => sources.push((value, line)),
                (Node::Plain(key) | Node::Quoted(key), _) => {
                    entries.push(Entry { key: key.as_str().into(), line, value });
                }
                _ => return Err(format!("line {line}: a key must be a name")),
            }
        }
        // A mapping's own keys override merged ones, and an earlier source overrides a later one.
        let mut keys: BTreeSet<_> = entries.iter().map(|entry| entry.key.clone()).collect();
        for (source, line) in sources {
            let Node::Map(merged) = &*source else {
                return Err(format!("line {line}: << takes a mapping or a list of mappings"));
            };
            self.count_merged(merged.len(), line)?;
            entries.extend(merged.iter().rev().filter(|it| keys.insert(it.key.clone())).cloned());
        }
        Ok((Node::Map(entries), height + 1))
    }

    fn count_merged(&mut self, count: usize, line: usize) -> Result<(), String> {
        self.merged += count;
        match self.merged > MERGED_MAX {
            true => Err(format!("line {line}: << merges more than {MERGED_MAX} keys")),
            false => Ok(()),
        }
    }
}
