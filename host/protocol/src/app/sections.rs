//! The top-level sections of a component. Static files and the source for an interpreter are
//! appended to it as custom sections.

const CUSTOM: u8 = 0;
/// The length of a component's magic number and version.
pub const PREAMBLE_BYTES: usize = 8;
/// The start of the name of each section that the host reads instead of compiling it.
const APPENDED: &[u8] = b"vnode-";
/// The name of the section with a project's settings.
pub const SETTINGS: &str = "vnode-settings";
/// The name of an empty section by which a project asks for the strict guard.
pub const STRICT_GUARD: &str = "vnode-strict-guard";
/// The name of the section in which a build gives the digest of all code that its tables depend on.
pub const TABLE_CODE: &str = "vnode-table-code";

/// One section.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    /// Its id.
    pub kind: u8,
    /// Its bytes after the id and the size.
    pub content: &'a [u8],
    /// All its bytes.
    pub whole: &'a [u8],
}

impl<'a> Section<'a> {
    /// The name and the content of a custom section.
    pub fn custom(self) -> Option<(&'a [u8], &'a [u8])> {
        sized(self.content).filter(|_| self.kind == CUSTOM)
    }
}

/// The sections of a component, up to the first malformed one.
pub fn of(component: &[u8]) -> impl Iterator<Item = Section<'_>> {
    let mut rest = component.get(PREAMBLE_BYTES..).unwrap_or_default();
    std::iter::from_fn(move || {
        let (&kind, after_kind) = rest.split_first()?;
        let (content, next) = sized(after_kind)?;
        let whole = rest.get(..rest.len() - next.len())?;
        rest = next;
        Some(Section {
            kind,
            content,
            whole,
        })
    })
}

/// A component without the static files and the source at its end.
pub fn code_of(component: &[u8]) -> &[u8] {
    let (mut end, mut code_end) = (PREAMBLE_BYTES, PREAMBLE_BYTES);
    for section in of(component) {
        end += section.whole.len();
        if !section
            .custom()
            .is_some_and(|(name, _)| name.starts_with(APPENDED))
        {
            code_end = end;
        }
    }
    // A malformed component stays whole, so that the compiler reports it.
    let code = component.get(..code_end).filter(|_| end == component.len());
    code.unwrap_or(component)
}

/// The program that a build has appended for an interpreter; see wit/source.wit.
pub fn source_of(component: &[u8]) -> Option<&[u8]> {
    let custom = of(component).filter_map(Section::custom);
    let sources = custom.filter(|(name, _)| *name == b"vnode-source");
    sources.last().map(|(_, content)| content)
}

/// The content of a component's first custom section with this name.
pub fn find<'a>(component: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut custom = of(component).filter_map(Section::custom);
    let found = custom.find(|(found, _)| *found == name.as_bytes());
    found.map(|(_, content)| content)
}

/// Whether a component has a custom section with this name.
pub fn has(component: &[u8], name: &str) -> bool {
    find(component, name).is_some()
}

/// Whether the component's rollout *settles*: once it is done, the new version answers, and a
/// difference from the old version no longer rolls it back.
pub fn settles(component: &[u8]) -> bool {
    has(component, SETTINGS) && !has(component, STRICT_GUARD)
}

/// Appends a custom section.
pub fn append(component: &mut Vec<u8>, name: &str, content: &[u8]) {
    let mut section = Vec::new();
    put_size(&mut section, name.len());
    section.extend([name.as_bytes(), content].concat());
    component.push(CUSTOM);
    put_size(component, section.len());
    component.extend(section);
}

/// Writes an unsigned LEB128 number.
fn put_size(out: &mut Vec<u8>, mut size: usize) {
    loop {
        let low = u8::try_from(size & 0x7f).unwrap_or_default();
        size >>= 7;
        out.push(if size == 0 { low } else { low | 0x80 });
        if size == 0 {
            return;
        }
    }
}

/// Splits off the bytes whose number precedes them as an unsigned LEB128 of up to 32 bits.
fn sized(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let last = bytes.iter().take(5).position(|byte| byte & 0x80 == 0)?;
    let (digits, rest) = bytes.split_at_checked(last + 1)?;
    let size = (digits.iter().rev()).fold(0, |size, byte| size << 7 | u64::from(byte & 0x7f));
    rest.split_at_checked(usize::try_from(size).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_sections_are_not_part_of_the_code() {
        let mut component = b"\0asm\x0d\0\x01\0\x07\x01\0".to_vec();
        append(&mut component, "producers", b"x");
        let code = component.clone();
        append(&mut component, "vnode-source", &[7; 300]);
        append(&mut component, "vnode-file:/a", b"a");
        assert_eq!(code_of(&component), code);
        assert_eq!(
            (source_of(&component), source_of(&code)),
            (Some(&[7; 300][..]), None)
        );
        component.push(9);
        assert_eq!(code_of(&component), component);
    }

    #[test]
    fn only_a_project_without_the_strict_guard_settles() {
        let mut component = vec![0; PREAMBLE_BYTES];
        assert!(!settles(&component));
        append(&mut component, SETTINGS, b"[]");
        assert!(settles(&component));
        append(&mut component, STRICT_GUARD, b"");
        assert!(!settles(&component));
    }
}
