//! The commands of Unix that the tests use and that [`super::portable`] lacks. They have only the options that the tests
//! use, and panic for others.

use std::io::{Read, Write};
use std::path::PathBuf;

use deno_task_shell::ShellPipeReader;
use regex::{NoExpand, Regex};

/// A call of a command.
pub struct Invocation {
    pub arguments: Vec<String>,
    pub folder: PathBuf,
    pub stdin: ShellPipeReader,
}

/// A command. It returns its output and its exit status.
pub type BuiltinFn = fn(Invocation) -> (Vec<u8>, i32);

pub const BUILTINS: [(&str, BuiltinFn); 16] = [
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

impl Invocation {
    /// Removes the option `name`, and returns whether it was given.
    fn take_flag(&mut self, name: &str) -> bool {
        let found = self.arguments.iter().position(|word| word == name);
        found.map(|index| self.arguments.remove(index)).is_some()
    }

    /// Removes the option `name`, and returns its value.
    fn take_value(&mut self, name: &str) -> Option<String> {
        let index = self.arguments.iter().position(|word| word == name)?;
        self.arguments.drain(index..=index + 1).next_back()
    }

    /// Reads the file that the only remaining word names, or else the standard input.
    fn read_bytes(self) -> Vec<u8> {
        match &self.arguments[..] {
            [] => {
                let mut bytes = Vec::new();
                self.stdin.pipe_to(&mut bytes).unwrap();
                bytes
            }
            [file] => std::fs::read(self.folder.join(file)).unwrap(),
            words => panic!("unknown options: {words:?}"),
        }
    }

    /// [`Invocation::read_bytes`] as text.
    fn read_text(self) -> String {
        String::from_utf8(self.read_bytes()).unwrap()
    }
}

fn join_lines(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<u8> {
    lines.into_iter().flat_map(|line| format!("{}\n", line.as_ref()).into_bytes()).collect()
}

/// The command of the shell itself would wait forever in front of a full pipe.
fn cat(call: Invocation) -> (Vec<u8>, i32) {
    if call.arguments.is_empty() {
        return (call.read_bytes(), 0);
    }
    (
        call.arguments
            .iter()
            .flat_map(|file| std::fs::read(call.folder.join(file)).unwrap())
            .collect(),
        0,
    )
}

fn cmp(call: Invocation) -> (Vec<u8>, i32) {
    let [first_content, second_content] =
        [0, 1].map(|index| std::fs::read(call.folder.join(&call.arguments[index])).unwrap());
    (Vec::new(), i32::from(first_content != second_content))
}

fn cut(mut call: Invocation) -> (Vec<u8>, i32) {
    let separator = call.take_value("-d").unwrap_or_else(|| "\t".to_owned());
    let fields = call.take_value("-f").unwrap();
    let fields: Vec<usize> = fields.split(',').map(|field| field.parse().unwrap()).collect();
    let cut = |line: &str| match line.contains(&separator) {
        true => {
            let chosen = (1..).zip(line.split(&separator)).filter(|(n, _)| fields.contains(n));
            chosen.map(|(_, field)| field).collect::<Vec<_>>().join(&separator)
        }
        false => line.to_owned(),
    };
    (join_lines(call.read_text().lines().map(cut)), 0)
}

/// Lists the files whose names have an ending, as in `find copy -name '*.key'`.
fn find(mut call: Invocation) -> (Vec<u8>, i32) {
    let suffix = call.take_value("-name").unwrap().trim_start_matches('*').to_owned();
    let mut found = Vec::new();
    let mut folders = call.arguments;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(call.folder.join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let path = format!("{folder}/{}", entry.file_name().display());
            if entry.path().is_dir() { folders.push(path) } else { found.push(path) }
        }
    }
    (join_lines(found.iter().filter(|path| path.ends_with(&suffix))), 0)
}

fn grep(mut call: Invocation) -> (Vec<u8>, i32) {
    let [should_count, only_matching, should_invert] =
        ["-c", "-o", "-v"].map(|name| call.take_flag(name));
    let mut patterns: Vec<String> = std::iter::from_fn(|| call.take_value("-e")).collect();
    if patterns.is_empty() {
        patterns.push(call.arguments.remove(0));
    }
    let pattern = Regex::new(&patterns.join("|")).unwrap();
    let input = call.read_text();
    let found: Vec<&str> = match only_matching {
        true => pattern.find_iter(&input).map(|found| found.as_str()).collect(),
        false => input.lines().filter(|line| pattern.is_match(line) != should_invert).collect(),
    };
    let status = i32::from(found.is_empty());
    (if should_count { join_lines([found.len().to_string()]) } else { join_lines(found) }, status)
}

fn gzip(mut call: Invocation) -> (Vec<u8>, i32) {
    if call.take_flag("-dc") {
        return zcat(call);
    }
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&call.read_bytes()).unwrap();
    (encoder.finish().unwrap(), 0)
}

fn head(mut call: Invocation) -> (Vec<u8>, i32) {
    if let Some(count) = call.take_value("-c") {
        return (call.read_bytes().into_iter().take(count.parse().unwrap()).collect(), 0);
    }
    let count = call.take_value("-n").unwrap().parse().unwrap();
    (join_lines(call.read_text().lines().take(count)), 0)
}

fn ls(call: Invocation) -> (Vec<u8>, i32) {
    assert!(call.arguments.is_empty(), "unknown options: {:?}", call.arguments);
    let entries = std::fs::read_dir(call.folder).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    (join_lines(names), 0)
}

fn printf(call: Invocation) -> (Vec<u8>, i32) {
    let (format, values) = call.arguments.split_first().unwrap();
    let format = format.replace("\\n", "\n");
    let format_value =
        |value: &String| format.replace("%020d", &format!("{value:0>20}")).replace("%s", value);
    let text =
        if values.is_empty() { format.clone() } else { values.iter().map(format_value).collect() };
    (text.into_bytes(), 0)
}

/// Prints one line, as in `sed -n 2p`, or replaces text, as in `sed s/a/b/` and `sed 1s/a/b/`.
fn sed(mut call: Invocation) -> (Vec<u8>, i32) {
    if let Some(script) = call.take_value("-n") {
        let number: usize = script.trim_end_matches('p').parse().unwrap();
        return (join_lines(call.read_text().lines().nth(number - 1)), 0);
    }
    let script = call.arguments.remove(0);
    let (line_address, script) = script.split_once('s').unwrap();
    let parts: Vec<&str> = script[1..].split(&script[..1]).collect();
    let pattern = Regex::new(&parts[0].replace('}', "\\}")).unwrap();
    let replace = |(number, line): (u32, &str)| match line_address.is_empty()
        || line_address.parse() == Ok(number)
    {
        true => pattern.replace(line, NoExpand(parts[1])).into_owned(),
        false => line.to_owned(),
    };
    (join_lines((1..).zip(call.read_text().lines()).map(replace)), 0)
}

fn tail(mut call: Invocation) -> (Vec<u8>, i32) {
    let count: usize = call.take_value("-n").unwrap().parse().unwrap();
    let input = call.read_text();
    (join_lines(input.lines().skip(input.lines().count().saturating_sub(count))), 0)
}

fn tee(mut call: Invocation) -> (Vec<u8>, i32) {
    let file = call.folder.join(call.arguments.remove(0));
    let input = call.read_text();
    std::fs::write(file, &input).unwrap();
    (input.into_bytes(), 0)
}

fn touch(call: Invocation) -> (Vec<u8>, i32) {
    for file in &call.arguments {
        std::fs::File::options().append(true).create(true).open(call.folder.join(file)).unwrap();
    }
    (Vec::new(), 0)
}

fn tr(mut call: Invocation) -> (Vec<u8>, i32) {
    assert_eq!(call.take_value("-d").as_deref(), Some(r"\r"), "unknown options");
    (call.read_text().replace('\r', "").into_bytes(), 0)
}

fn wc(mut call: Invocation) -> (Vec<u8>, i32) {
    assert!(call.take_flag("-l"), "unknown options: {:?}", call.arguments);
    (join_lines([call.read_text().lines().count().to_string()]), 0)
}

fn zcat(call: Invocation) -> (Vec<u8>, i32) {
    let mut bytes = Vec::new();
    flate2::read::MultiGzDecoder::new(&call.read_bytes()[..]).read_to_end(&mut bytes).unwrap();
    (bytes, 0)
}
