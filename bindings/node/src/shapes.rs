//! Most documents of a collection have the same fields in the same order, called their *shape*. In a response, a map
//! of a known shape contains the number of the shape instead of the field names. JavaScript generates a decoding
//! function for each shape (`node/src/shapes.ts`).

use std::collections::HashMap;
use std::sync::LazyLock;

use minicbor::Decoder;

use blockdb::unstable::system::RwLock;

/// Maximum number of shapes. If field names are data, every document may have a different shape.
const SHAPES_MAX: usize = 1024;

/// Maximum total length of the names of a shape in bytes.
pub const SHAPE_NAMES_BYTES_MAX: usize = 2048;

/// The field names of a map, in order.
pub struct Shape {
    /// The number of the shape in responses.
    pub number: u16,
    /// The encoded names, one after the other.
    pub encoded_names: Vec<u8>,
}

/// All shapes found since the process started. They are never freed, so no reference counting is needed.
#[derive(Default)]
struct Shapes {
    /// Finds a shape by its encoded names. It is changed together with `by_number`, under the write
    /// lock of `SHAPES`.
    by_names: HashMap<&'static [u8], &'static Shape>,
    /// The same shapes, indexed by `Shape::number`.
    by_number: Vec<&'static Shape>,
}

static SHAPES: LazyLock<RwLock<Shapes>> = LazyLock::new(RwLock::default);

/// Returns the shape with these encoded names, which have at most [`SHAPE_NAMES_BYTES_MAX`] bytes. Returns `None` if the limit of
/// shapes is exceeded.
pub fn find_or_register(encoded_names: &[u8]) -> Option<&'static Shape> {
    let shapes = SHAPES.read();
    let existing = shapes.by_names.get(encoded_names).copied();
    let is_full = shapes.by_number.len() == SHAPES_MAX;
    drop(shapes);
    // Known shapes need only the read lock, even if the limit is reached.
    if existing.is_some() || is_full { existing } else { register(encoded_names) }
}

fn register(encoded_names: &[u8]) -> Option<&'static Shape> {
    let mut shapes = SHAPES.write();
    // Another thread may have added the shape meanwhile.
    if let Some(existing) = shapes.by_names.get(encoded_names) {
        return Some(existing);
    }
    if shapes.by_number.len() == SHAPES_MAX {
        return None;
    }
    decode_names(encoded_names)?;
    let shape =
        Shape { number: shapes.by_number.len() as u16, encoded_names: encoded_names.to_vec() };
    let shape: &'static Shape = Box::leak(Box::new(shape));
    shapes.by_number.push(shape);
    shapes.by_names.insert(&shape.encoded_names, shape);
    Some(shape)
}

/// Returns the field names of a shape, in order. `number` comes from a response.
pub fn field_names(number: u32) -> Vec<String> {
    let shapes = SHAPES.read();
    let shape = shapes.by_number.get(number as usize);
    shape.and_then(|shape| decode_names(&shape.encoded_names)).unwrap_or_default()
}

/// Returns `None` if a name is not a text.
fn decode_names(encoded: &[u8]) -> Option<Vec<String>> {
    let mut decoder = Decoder::new(encoded);
    let mut names = Vec::new();
    while decoder.position() < encoded.len() {
        names.push(decoder.str().ok()?.to_owned());
    }
    Some(names)
}
