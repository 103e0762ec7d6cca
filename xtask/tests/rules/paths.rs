//! Every path (`a::b::c`) that a source file names, outside what is compiled for tests only.
//!
//! Cargo and clippy cannot replace this: they restrict dependencies between crates and calls of named functions, but not which modules
//! of one crate use each other.
//!
//! Works on tokens: `use` trees, types, calls and the insides of macros look alike there, and comments and strings are
//! no tokens. `crate`, `self`, `super` and modules declared in the file are resolved to paths that begin with `crate`.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::iter::Peekable;

/// A path and the line it appears on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Named {
    /// Segments.
    pub(crate) path: Vec<String>,
    /// Line, from 1.
    pub(crate) line: usize,
}

/// Paths of a file that is the module `module` of its crate (`["sensors", "proc"]`; empty for lib.rs).
///
/// # Panics
/// When the text is not Rust.
pub(crate) fn named(text: &str, module: &[String]) -> Vec<Named> {
    let Items { modules, imports, named, .. } = items(text);
    let children: Vec<String> = modules.into_iter().map(|(name, _)| name).collect();
    let all = imports.iter().map(|import| &import.named).chain(&named);
    all.map(|named| resolve(named, module, &children)).collect()
}

/// One name that a `use` outside functions brings in.
pub(crate) struct Import {
    /// The name in this file; `*` for a glob.
    pub(crate) name: String,
    pub(crate) named: Named,
    /// It is offered to other modules.
    pub(crate) is_public: bool,
}

/// What a file declares, imports and names, with paths as they are written.
#[derive(Default)]
pub(crate) struct Items {
    /// Each `mod NAME;`, with its `#[path]`.
    pub(crate) modules: Vec<(String, Option<String>)>,
    pub(crate) imports: Vec<Import>,
    /// The paths outside those lines.
    pub(crate) named: Vec<Named>,
    /// The names of its types, functions and constants.
    defined: Vec<String>,
}

impl Items {
    /// Whether a glob finds this name here.
    pub(crate) fn has(&self, name: &str) -> bool {
        let modules = self.modules.iter().map(|(name, _)| name);
        modules.chain(self.imports.iter().map(|it| &it.name)).chain(&self.defined).any(|it| it == name)
    }
}

/// Reads a file.
///
/// # Panics
/// When the text is not Rust.
pub(crate) fn items(text: &str) -> Items {
    let mut tokens = text.parse::<TokenStream>().expect("Rust tokens").into_iter().peekable();
    let (mut items, mut others) = (Items::default(), Vec::new());
    let (mut is_public, mut path) = (false, None);
    while let Some(token) = tokens.next() {
        let next = tokens.peek().filter(|next| !matches!(next, TokenTree::Group(_))).map(ToString::to_string);
        let word = if matches!(token, TokenTree::Group(_)) { String::new() } else { token.to_string() };
        match (word.as_str(), next) {
            ("#", None) if test_only(tokens.peek()) => skip_item(&mut tokens),
            ("#", None) => path = path.or(path_attribute(tokens.peek())),
            ("pub", _) => {
                tokens.next_if(|it| matches!(it, TokenTree::Group(_)));
                is_public = true;
                continue;
            }
            ("use", next) if next.as_deref() != Some("<") => {
                let tree = tokens.by_ref().take_while(|it| it.to_string() != ";").collect();
                use_tree(tree, &[], is_public, &mut items.imports);
            }
            ("mod", Some(name)) => {
                tokens.next();
                if tokens.next_if(|it| matches!(it, TokenTree::Punct(_))).is_some() {
                    items.modules.push((name, path.take()));
                }
            }
            ("struct" | "enum" | "trait" | "type" | "fn" | "const" | "static", Some(name)) => {
                items.defined.push(name);
            }
            _ => others.push(token),
        }
        is_public = false;
    }
    scan(others.into_iter().collect(), &[], &mut items.named);
    items
}

/// The file that `[path = "..."]` names.
fn path_attribute(attribute: Option<&TokenTree>) -> Option<String> {
    let Some(TokenTree::Group(group)) = attribute else { return None };
    Some(group.stream().to_string().strip_prefix("path = ")?.trim_matches('"').to_owned())
}

/// Flattens `a::{self, b as c}`.
fn use_tree(tokens: TokenStream, prefix: &[String], is_public: bool, found: &mut Vec<Import>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    for branch in tokens.split(|it| matches!(it, TokenTree::Punct(punct) if punct.as_char() == ',')) {
        let Some(last) = branch.last() else { continue };
        let words = branch.iter().filter(|it| !matches!(it, TokenTree::Group(_))).map(ToString::to_string);
        let segments = words.filter(|word| word != ":").take_while(|word| word != "as");
        let path: Vec<String> = prefix.iter().cloned().chain(segments).collect();
        if let TokenTree::Group(group) = last {
            use_tree(group.stream(), &path, is_public, found);
        } else {
            let name = Some(last.to_string()).filter(|name| name != "self").or(prefix.last().cloned());
            let named = Named { path, line: last.span().start().line };
            found.push(Import { name: name.unwrap_or_default(), named, is_public });
        }
    }
}

/// The module that a file below a crate's src/ is: `sensors/mod.rs` and `sensors.rs` are `["sensors"]`.
pub(crate) fn module_of(path_in_src: &str) -> Vec<String> {
    let stem = path_in_src.strip_suffix(".rs").unwrap_or(path_in_src);
    let mut parts: Vec<String> = stem.split('/').map(str::to_owned).collect();
    if matches!(parts.last().map(String::as_str), Some("mod" | "lib" | "main")) {
        parts.pop();
    }
    parts
}

type Tokens = Peekable<proc_macro2::token_stream::IntoIter>;

fn scan(tokens: TokenStream, prefix: &[String], found: &mut Vec<Named>) {
    let mut tokens = tokens.into_iter().peekable();
    while let Some(token) = tokens.next() {
        match token {
            TokenTree::Punct(punct) if punct.as_char() == '#' => {
                if test_only(tokens.peek()) {
                    tokens.next();
                    skip_item(&mut tokens);
                }
            }
            // Skip the alias in a use tree: it is not a path.
            TokenTree::Ident(ident) if ident == "as" && !prefix.is_empty() => {
                tokens.next();
            }
            TokenTree::Ident(ident) => {
                let line = ident.span().start().line;
                let mut path = prefix.to_vec();
                path.push(ident.to_string());
                follow(&mut tokens, path, line, found);
            }
            TokenTree::Group(group) => {
                scan(group.stream(), &[], found);
            }
            TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
    }
}

/// Parses the rest of a path after its first segment. A group after `::` is a use tree.
fn follow(tokens: &mut Tokens, mut path: Vec<String>, line: usize, found: &mut Vec<Named>) {
    while colons(tokens) {
        match tokens.next() {
            Some(TokenTree::Ident(ident)) => path.push(ident.to_string()),
            Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                scan(group.stream(), &path, found);
                return;
            }
            Some(TokenTree::Punct(punct)) if punct.as_char() == '*' => path.push("*".to_owned()),
            // `::<T>`: the path ends, its arguments are read by the caller.
            _ => break,
        }
    }
    found.push(Named { path, line });
}

/// Consumes `::` if it comes next.
fn colons(tokens: &mut Tokens) -> bool {
    let is_colon =
        |token: Option<&TokenTree>| matches!(token, Some(TokenTree::Punct(punct)) if punct.as_char() == ':');
    if !is_colon(tokens.peek()) {
        return false;
    }
    // Consuming a single colon (before a type or field value) is harmless.
    tokens.next();
    if !is_colon(tokens.peek()) {
        return false;
    }
    tokens.next();
    true
}

/// Whether the attribute is `[cfg(test)]`.
fn test_only(attribute: Option<&TokenTree>) -> bool {
    let Some(TokenTree::Group(group)) = attribute else { return false };
    group.stream().to_string().replace(' ', "") == "cfg(test)"
}

/// Skip to the end of an item: its `;` or its braces.
fn skip_item(tokens: &mut Tokens) {
    for token in tokens.by_ref() {
        match token {
            TokenTree::Punct(punct) if punct.as_char() == ';' => return,
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => return,
            _ => {}
        }
    }
}

fn resolve(named: &Named, module: &[String], children: &[String]) -> Named {
    let mut base: Vec<String> = Vec::from(["crate".to_owned()]);
    let mut rest = named.path.as_slice();
    match rest.first().map(String::as_str) {
        Some("self") if rest.len() > 1 => {
            base.extend_from_slice(module);
            rest = &rest[1..];
        }
        Some("super") => {
            base.extend_from_slice(module);
            while rest.first().is_some_and(|segment| segment == "super") {
                base.pop();
                rest = &rest[1..];
            }
        }
        Some(first) if rest.len() > 1 && children.iter().any(|child| child == first) => {
            base.extend_from_slice(module);
        }
        _ => base.clear(),
    }
    base.extend_from_slice(rest);
    Named { path: base, line: named.line }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(text: &str, module: &[&str]) -> Vec<String> {
        let module: Vec<String> = module.iter().map(|part| (*part).to_owned()).collect();
        named(text, &module)
            .into_iter()
            .map(|named| named.path.join("::"))
            .filter(|path| path.contains("::"))
            .collect()
    }

    #[test]
    fn use_trees_and_calls_are_seen() {
        let text = "use std::{fs, io::{self, Read as R}};\nfn f() { let t = std::time::Instant::now(); }";
        assert_eq!(
            paths(text, &[]),
            ["std::fs", "std::io::self", "std::io::Read", "std::time::Instant::now"]
        );
        assert_eq!(
            paths("fn f() { g!(tokio::time::sleep(a.b::<c::D>())) }", &[]),
            ["tokio::time::sleep", "c::D"]
        );
        assert_eq!(paths("use a::*;", &[]), ["a::*"]);
    }

    #[test]
    fn relative_paths_are_resolved() {
        assert_eq!(paths("use super::super::libvirt::X;", &["dbus", "guest"]), ["crate::libvirt::X"]);
        assert_eq!(paths("use self::a::X;", &["dbus"]), ["crate::dbus::a::X"]);
        assert_eq!(paths("mod client;\nuse client::X;", &["libvirt"]), ["crate::libvirt::client::X"]);
    }

    #[test]
    fn comments_strings_and_tests_are_not() {
        let text = "//! std::fs\n/// std::net\nconst A: &str = \"std::fs::read\";\n#[cfg(test)]\nmod tests { use std::fs; }\n\
                    #[cfg(test)]\nuse std::env;\n#[derive(Debug)]\nstruct S { a: std::num::NonZeroU8 }";
        assert_eq!(paths(text, &[]), ["std::num::NonZeroU8"]);
    }

    #[test]
    fn files_are_modules() {
        assert_eq!(module_of("lib.rs"), Vec::<String>::new());
        assert_eq!(module_of("sensors/mod.rs"), ["sensors"]);
        assert_eq!(module_of("sensors/proc.rs"), ["sensors", "proc"]);
    }
}
