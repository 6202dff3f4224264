//! Flips one bit per field. A field is a unit for the reader: a line, a part of base64 data, or a number. The
//! surrounding format stays valid wherever possible, so that the reader must reject the field and not the format.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::Hash;

/// Returns the bytes with the lowest bit of the byte at `index` flipped.
pub fn flipped_bytes(bytes: &[u8], index: usize) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    changed[index] ^= 1;
    changed
}

/// Returns the text with the lowest bit of one ASCII letter or digit flipped.
pub fn flipped_text(text: &str, index: usize) -> String {
    String::from_utf8(flipped_bytes(text.as_bytes(), index))
        .expect("the lowest bit of ASCII keeps it ASCII")
}

/// Returns the base64 text with one bit of its content flipped.
pub fn flipped_base64(text: &str, index: usize) -> String {
    STANDARD.encode(flipped_bytes(&STANDARD.decode(text).expect("it is our own base64"), index))
}

/// Returns the path with one bit of a hash flipped.
pub fn flipped_path(path: &[Hash], index: usize) -> Vec<Hash> {
    let mut changed = path.to_vec();
    changed[index][index % 32] ^= 1;
    changed
}

/// Returns the number with one bit flipped: the lowest bit for which the result is not `is_tolerated`.
pub fn flipped_number(number: u64, is_tolerated: impl Fn(u64) -> bool) -> u64 {
    let changed = (0..32).map(|bit| number ^ (1 << bit));
    let mut changed = changed.filter(|changed| !is_tolerated(*changed));
    changed.next().expect("a path does not fit thirty sizes")
}

/// Returns a copy of the note for every field, with the field's name and one of its bits flipped. The note must have
/// the line of the log and that of one witness.
pub fn flipped_notes(note: &str) -> Vec<(&'static str, String)> {
    let lines: Vec<&str> = note.split('\n').collect();
    let [origin, size, root, "", log, witness, ""] = lines[..] else {
        panic!("three lines, a blank one, and two signatures are due:\n{note}")
    };
    let with_line = |line_index: usize, line: String| {
        let mut changed = lines.clone();
        changed[line_index] = &line;
        changed.join("\n")
    };
    let flip_signature = |line: &str, index: usize| {
        let (front, bytes) = line.rsplit_once(' ').expect("a signature line has three words");
        format!("{front} {}", flipped_base64(bytes, index))
    };
    // The line begins with an em dash of three bytes and a space.
    let flip_name = |line: &str| flipped_text(line, "\u{2014} ".len());
    vec![
        ("origin", with_line(0, flipped_text(origin, 0))),
        ("size", with_line(1, flipped_text(size, size.len() - 1))),
        ("root", with_line(2, flipped_base64(root, 31))),
        ("log name", with_line(4, flip_name(log))),
        ("log id", with_line(4, flip_signature(log, 0))),
        ("log signature, R", with_line(4, flip_signature(log, 4))),
        ("log signature, S", with_line(4, flip_signature(log, 4 + 32))),
        ("witness name", with_line(5, flip_name(witness))),
        ("witness id", with_line(5, flip_signature(witness, 3))),
        ("witness time", with_line(5, flip_signature(witness, 4 + 7))),
        ("witness signature, R", with_line(5, flip_signature(witness, 12))),
        ("witness signature, S", with_line(5, flip_signature(witness, 12 + 32))),
    ]
}
