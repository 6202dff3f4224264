//! The commands of Unix that the tests use and that [`super::portable`] lacks. They have only the options that the tests
//! use, and panic for others.

use std::io::{Read, Write};
use std::path::PathBuf;

use deno_task_shell::ShellPipeReader;
use regex::{NoExpand, Regex};

/// A call of a command.
pub struct Call {
    pub words: Vec<String>,
    pub folder: PathBuf,
    pub stdin: ShellPipeReader,
}

/// A command. It returns its output and its exit status.
pub type Filter = fn(Call) -> (Vec<u8>, i32);

pub const FILTERS: [(&str, Filter); 16] = [
    ("cat", cat),
    ("cmp", cmp),
    ("cut", cut),
    ("find", find),
    ("grep", grep),
    ("gzip", gzip),
    ("head", head),
    ("ls", ls),
    ("printf", printf),
    ("sed", sed),
    ("tail", tail),
    ("tee", tee),
    ("touch", touch),
    ("tr", tr),
    ("wc", wc),
    ("zcat", zcat),
];

impl Call {
    /// Removes the option `name`, and returns whether it was given.
    fn flag(&mut self, name: &str) -> bool {
        let found = self.words.iter().position(|word| word == name);
        found.map(|at| self.words.remove(at)).is_some()
    }

    /// Removes the option `name`, and returns its value.
    fn value(&mut self, name: &str) -> Option<String> {
        let at = self.words.iter().position(|word| word == name)?;
        self.words.drain(at..=at + 1).next_back()
    }

    /// Reads the file that the only remaining word names, or else the standard input.
    fn bytes(self) -> Vec<u8> {
        match &self.words[..] {
            [] => {
                let mut bytes = Vec::new();
                self.stdin.pipe_to(&mut bytes).unwrap();
                bytes
            }
            [file] => std::fs::read(self.folder.join(file)).unwrap(),
            words => panic!("unknown options: {words:?}"),
        }
    }

    /// [`Call::bytes`] as text.
    fn input(self) -> String {
        String::from_utf8(self.bytes()).unwrap()
    }
}

fn joined(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<u8> {
    lines.into_iter().flat_map(|line| format!("{}\n", line.as_ref()).into_bytes()).collect()
}

/// The command of the shell itself would wait forever in front of a full pipe.
fn cat(call: Call) -> (Vec<u8>, i32) {
    if call.words.is_empty() {
        return (call.bytes(), 0);
    }
    (call.words.iter().flat_map(|file| std::fs::read(call.folder.join(file)).unwrap()).collect(), 0)
}

fn cmp(call: Call) -> (Vec<u8>, i32) {
    let [one, other] = [0, 1].map(|at| std::fs::read(call.folder.join(&call.words[at])).unwrap());
    (Vec::new(), i32::from(one != other))
}

fn cut(mut call: Call) -> (Vec<u8>, i32) {
    let separator = call.value("-d").unwrap_or_else(|| "\t".to_owned());
    let fields = call.value("-f").unwrap();
    let fields: Vec<usize> = fields.split(',').map(|field| field.parse().unwrap()).collect();
    let cut = |line: &str| match line.contains(&separator) {
        true => {
            let chosen = (1..).zip(line.split(&separator)).filter(|(n, _)| fields.contains(n));
            chosen.map(|(_, field)| field).collect::<Vec<_>>().join(&separator)
        }
        false => line.to_owned(),
    };
    (joined(call.input().lines().map(cut)), 0)
}

/// Lists the files whose names have an ending, as in `find copy -name '*.key'`.
fn find(mut call: Call) -> (Vec<u8>, i32) {
    let ending = call.value("-name").unwrap().trim_start_matches('*').to_owned();
    let mut found = Vec::new();
    let mut folders = call.words;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(call.folder.join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let path = format!("{folder}/{}", entry.file_name().display());
            if entry.path().is_dir() { folders.push(path) } else { found.push(path) }
        }
    }
    (joined(found.iter().filter(|path| path.ends_with(&ending))), 0)
}

fn grep(mut call: Call) -> (Vec<u8>, i32) {
    let [counts, only, inverts] = ["-c", "-o", "-v"].map(|name| call.flag(name));
    let mut patterns: Vec<String> = std::iter::from_fn(|| call.value("-e")).collect();
    if patterns.is_empty() {
        patterns.push(call.words.remove(0));
    }
    let pattern = Regex::new(&patterns.join("|")).unwrap();
    let input = call.input();
    let found: Vec<&str> = match only {
        true => pattern.find_iter(&input).map(|found| found.as_str()).collect(),
        false => input.lines().filter(|line| pattern.is_match(line) != inverts).collect(),
    };
    let status = i32::from(found.is_empty());
    (if counts { joined([found.len().to_string()]) } else { joined(found) }, status)
}

fn gzip(mut call: Call) -> (Vec<u8>, i32) {
    if call.flag("-dc") {
        return zcat(call);
    }
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    packed.write_all(&call.bytes()).unwrap();
    (packed.finish().unwrap(), 0)
}

fn head(mut call: Call) -> (Vec<u8>, i32) {
    if let Some(count) = call.value("-c") {
        return (call.bytes().into_iter().take(count.parse().unwrap()).collect(), 0);
    }
    let count = call.value("-n").unwrap().parse().unwrap();
    (joined(call.input().lines().take(count)), 0)
}

fn ls(call: Call) -> (Vec<u8>, i32) {
    assert!(call.words.is_empty(), "unknown options: {:?}", call.words);
    let entries = std::fs::read_dir(call.folder).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    (joined(names), 0)
}

fn printf(call: Call) -> (Vec<u8>, i32) {
    let (format, values) = call.words.split_first().unwrap();
    let format = format.replace("\\n", "\n");
    let filled =
        |value: &String| format.replace("%020d", &format!("{value:0>20}")).replace("%s", value);
    let text = if values.is_empty() { format.clone() } else { values.iter().map(filled).collect() };
    (text.into_bytes(), 0)
}

/// Prints one line, as in `sed -n 2p`, or replaces text, as in `sed s/a/b/` and `sed 1s/a/b/`.
fn sed(mut call: Call) -> (Vec<u8>, i32) {
    if let Some(script) = call.value("-n") {
        let number: usize = script.trim_end_matches('p').parse().unwrap();
        return (joined(call.input().lines().nth(number - 1)), 0);
    }
    let script = call.words.remove(0);
    let (only, script) = script.split_once('s').unwrap();
    let parts: Vec<&str> = script[1..].split(&script[..1]).collect();
    let pattern = Regex::new(&parts[0].replace('}', "\\}")).unwrap();
    let replace = |(number, line): (u32, &str)| match only.is_empty() || only.parse() == Ok(number)
    {
        true => pattern.replace(line, NoExpand(parts[1])).into_owned(),
        false => line.to_owned(),
    };
    (joined((1..).zip(call.input().lines()).map(replace)), 0)
}

fn tail(mut call: Call) -> (Vec<u8>, i32) {
    let count: usize = call.value("-n").unwrap().parse().unwrap();
    let input = call.input();
    (joined(input.lines().skip(input.lines().count().saturating_sub(count))), 0)
}

fn tee(mut call: Call) -> (Vec<u8>, i32) {
    let file = call.folder.join(call.words.remove(0));
    let input = call.input();
    std::fs::write(file, &input).unwrap();
    (input.into_bytes(), 0)
}

fn touch(call: Call) -> (Vec<u8>, i32) {
    for file in &call.words {
        std::fs::File::options().append(true).create(true).open(call.folder.join(file)).unwrap();
    }
    (Vec::new(), 0)
}

fn tr(mut call: Call) -> (Vec<u8>, i32) {
    assert_eq!(call.value("-d").as_deref(), Some(r"\r"), "unknown options");
    (call.input().replace('\r', "").into_bytes(), 0)
}

fn wc(mut call: Call) -> (Vec<u8>, i32) {
    assert!(call.flag("-l"), "unknown options: {:?}", call.words);
    (joined([call.input().lines().count().to_string()]), 0)
}

fn zcat(call: Call) -> (Vec<u8>, i32) {
    let mut bytes = Vec::new();
    flate2::read::MultiGzDecoder::new(&call.bytes()[..]).read_to_end(&mut bytes).unwrap();
    (bytes, 0)
}
