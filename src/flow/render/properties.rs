//! Properties: free-form JSON read with declared types, every fault told with its path.
//!
//! Types are strict as in KubeVela: a number is no string, `null` is no value. Properties that no type declares are
//! ignored, as there, and [`Faults::ignored`] tells of them.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::{Map, Value};

use crate::model::{FieldError, object::FieldErrorKind};

use super::{known, numbers};

/// Stands for all names of a map, and all that is below it.
const ALL: &str = "*";

/// Faults, or warnings, of one Application that are looked for: more than an answer shows, so that the rest can be counted.
pub const FOUND_MAX: usize = 1_000;

/// Where faults are collected, so that one reading finds all of them; no more than [`FOUND_MAX`].
#[derive(Default)]
pub struct Faults {
    found: RefCell<Vec<FieldError>>,
    /// Names that were read, by the path of their map. Absent where no ignored property is asked for.
    read: Option<RefCell<BTreeMap<String, BTreeSet<String>>>>,
}

impl Faults {
    /// Notes what is read, for [`Self::ignored`].
    pub fn with_ignored() -> Self {
        Self { read: Some(RefCell::default()), ..Self::default() }
    }

    pub fn push(&self, fault: FieldError) {
        if !self.is_full() {
            self.found.borrow_mut().push(fault);
        }
    }

    /// For what is read more than once.
    pub fn push_once(&self, fault: FieldError) {
        if !self.is_full() && !self.found.borrow().contains(&fault) {
            self.push(fault);
        }
    }

    /// Whether nothing more is told.
    pub fn is_full(&self) -> bool {
        self.found.borrow().len() >= FOUND_MAX
    }

    pub fn into_vec(self) -> Vec<FieldError> {
        self.found.into_inner()
    }

    fn note_read<'n>(&self, path: &str, names: impl IntoIterator<Item = &'n str>) {
        let Some(read) = &self.read else { return };
        read.borrow_mut().entry(path.to_owned()).or_default().extend(names.into_iter().map(str::to_owned));
    }

    /// Tells `ignored` of properties within `value`, at `path`, that were not read: a typing error, or a field that KubeVela
    /// ignores as well.
    pub fn find_ignored(&self, value: &Value, path: &str, ignored: &Faults) {
        let read = self.read.as_ref().map(RefCell::borrow);
        let known = read.as_ref().and_then(|read| read.get(path));
        if ignored.is_full() || known.is_some_and(|known| known.contains(ALL)) {
            return;
        }
        match value {
            Value::Object(map) => {
                for (name, value) in map {
                    let below = format!("{path}.{name}");
                    match known.filter(|known| !known.contains(name)) {
                        None => self.find_ignored(value, &below, ignored),
                        Some(_) if ignored.is_full() => return,
                        Some(known) => {
                            let known: Vec<&str> = known.iter().map(String::as_str).collect();
                            let detail = format!("{}; it has no effect", known::unknown("field", name, &known));
                            ignored.push(FieldError::new(below, FieldErrorKind::NotSupported, detail));
                        }
                    }
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.find_ignored(item, &format!("{path}[{index}]"), ignored);
                }
            }
            _ => {}
        }
    }
}

/// A map of properties and the place it stands at.
pub struct Properties<'a> {
    map: &'a Map<String, Value>,
    path: String,
    faults: &'a Faults,
}

impl<'a> Properties<'a> {
    /// Hands the properties of a component or trait to `read`: absent ones as an empty map, numbers as KubeVela
    /// understands them. Anything but a map is a fault, and nothing is read.
    pub fn visit(value: &Value, path: &str, faults: &Faults, read: impl FnOnce(&Properties<'_>)) {
        let map = match value {
            Value::Null => Map::new(),
            Value::Object(map) => numbers::as_kubevela_reads_them(map),
            other => return faults.push(mistyped(path, "a map", other)),
        };
        read(&Properties { map: &map, path: path.to_owned(), faults });
    }

    /// The same properties, with faults told elsewhere.
    pub fn telling<'b>(&'b self, faults: &'b Faults) -> Properties<'b> {
        Properties { map: self.map, path: self.path.clone(), faults }
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// As written, of any type, for an object that gets all of it.
    pub fn value(&self, name: &str) -> Option<&'a Value> {
        self.faults.note_read(&self.path_of(name), [ALL]);
        self.get(name)
    }

    fn get(&self, name: &str) -> Option<&'a Value> {
        self.faults.note_read(&self.path, [name]);
        self.map.get(name)
    }

    /// All of it, as written.
    pub fn as_map(&self) -> &'a Map<String, Value> {
        self.faults.note_read(&self.path, [ALL]);
        self.map
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    pub fn path_of(&self, name: &str) -> String {
        format!("{}.{name}", self.path)
    }

    pub fn fault(&self, name: &str, kind: FieldErrorKind, detail: impl Into<String>) {
        self.faults.push(FieldError::new(self.path_of(name), kind, detail));
    }

    /// A fault that was found elsewhere.
    pub fn tell(&self, fault: FieldError) {
        self.faults.push(fault);
    }

    pub fn text(&self, name: &str) -> Option<&'a str> {
        self.typed(name, "a string", Value::as_str)
    }

    /// Without it the rendering is void, so the empty string does instead.
    pub fn required_text(&self, name: &str) -> &'a str {
        self.require(name);
        self.text(name).unwrap_or_default()
    }

    pub fn flag(&self, name: &str) -> Option<bool> {
        self.typed(name, "true or false", Value::as_bool)
    }

    pub fn integer(&self, name: &str) -> Option<i64> {
        self.typed(name, "an integer", Value::as_i64)
    }

    pub fn float(&self, name: &str) -> Option<f64> {
        self.typed(name, "a number", Value::as_f64)
    }

    pub fn required_integer(&self, name: &str) -> i64 {
        self.require(name);
        self.integer(name).unwrap_or_default()
    }

    /// One of a few words.
    pub fn choice(&self, name: &str, words: &[&str]) -> Option<&'a str> {
        self.get(name)?;
        let written = self.typed(name, &format!("one of {}", known::list(words)), Value::as_str)?;
        if words.contains(&written) {
            return Some(written);
        }
        self.fault(name, FieldErrorKind::NotSupported, known::unknown("value", written, words));
        None
    }

    pub fn properties(&self, name: &str) -> Option<Properties<'a>> {
        let map = self.typed(name, "a map", Value::as_object)?;
        Some(Properties { map, path: self.path_of(name), faults: self.faults })
    }

    /// A list of maps.
    pub fn items(&self, name: &str) -> Option<Vec<Properties<'a>>> {
        let items = self.typed(name, "a list", Value::as_array)?;
        let mut read = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            let path = format!("{}[{index}]", self.path_of(name));
            match item {
                Value::Object(map) => read.push(Properties { map, path, faults: self.faults }),
                other => self.faults.push(mistyped(&path, "a map", other)),
            }
        }
        Some(read)
    }

    /// A list of strings, as written.
    pub fn texts(&self, name: &str) -> Option<&'a Vec<Value>> {
        let items = self.typed(name, "a list", Value::as_array)?;
        for (index, item) in items.iter().enumerate().filter(|(_, item)| !item.is_string()) {
            self.faults.push(mistyped(&format!("{}[{index}]", self.path_of(name)), "a string", item));
        }
        Some(items)
    }

    /// A map of strings, as written.
    pub fn text_map(&self, name: &str) -> Option<&'a Map<String, Value>> {
        let properties = self.properties(name)?;
        properties.check_values("a string", Value::is_string);
        Some(properties.as_map())
    }

    /// Holds every value to be of one type.
    pub fn check_values(&self, expected: &str, holds: impl Fn(&Value) -> bool) {
        for (key, value) in self.map.iter().filter(|(_, value)| !holds(value)) {
            self.faults.push(mistyped(&format!("{}[{key}]", self.path), expected, value));
        }
    }

    pub fn require(&self, name: &str) {
        if !self.has(name) {
            self.fault(name, FieldErrorKind::Required, "");
        }
    }

    /// Holds the map to have no other properties than these.
    pub fn allow_only(&self, names: &[&str]) {
        self.faults.note_read(&self.path, names.iter().copied());
        for name in self.map.keys().filter(|name| !names.contains(&name.as_str())) {
            // To compare a name with the known ones takes time.
            if self.faults.is_full() {
                return;
            }
            self.fault(name, FieldErrorKind::NotSupported, known::unknown("field", name, names));
        }
    }

    /// The property as `read` takes it; otherwise a fault that says what was `expected`.
    pub fn typed<T>(&self, name: &str, expected: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        let value = self.get(name)?;
        let typed = read(value);
        if typed.is_none() {
            self.faults.push(mistyped(&self.path_of(name), expected, value));
        }
        typed
    }
}

pub fn mistyped(path: &str, expected: &str, found: &Value) -> FieldError {
    let found = match found {
        Value::Null => "null".to_owned(),
        Value::Bool(flag) => format!("the boolean {flag}"),
        Value::Number(number) => format!("the number {number}"),
        Value::String(text) => format!("the string {:?}", text.chars().take(64).collect::<String>()),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "a map".to_owned(),
    };
    FieldError::new(path, FieldErrorKind::TypeInvalid, format!("expected {expected}, found {found}"))
}
