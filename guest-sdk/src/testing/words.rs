//! The forms in which a test can pass a command: a string or a list of arguments.

/// A command's name and arguments: a space-separated line, or a list if an argument contains spaces
/// or binary data.
pub trait Words {
    /// The command's name, followed by its arguments.
    fn words(&self) -> Vec<Vec<u8>>;
}

impl Words for &str {
    fn words(&self) -> Vec<Vec<u8>> {
        self.split_whitespace()
            .map(|word| word.as_bytes().to_vec())
            .collect()
    }
}

impl Words for String {
    fn words(&self) -> Vec<Vec<u8>> {
        self.as_str().words()
    }
}

impl<W: AsRef<[u8]>> Words for &[W] {
    fn words(&self) -> Vec<Vec<u8>> {
        self.iter().map(|word| word.as_ref().to_vec()).collect()
    }
}

impl<W: AsRef<[u8]>, const N: usize> Words for [W; N] {
    fn words(&self) -> Vec<Vec<u8>> {
        self.as_slice().words()
    }
}

impl<W: AsRef<[u8]>, const N: usize> Words for &[W; N] {
    fn words(&self) -> Vec<Vec<u8>> {
        self.as_slice().words()
    }
}
