//! Tables: what `kubectl get` shows.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    kinds::{Column, ColumnType, Kind},
    model::{Timestamp, time::human_duration},
};

/// What a row holds beside its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Include {
    None,
    Metadata,
    Object,
}

/// A whole Table. `columns` are left out of all but the first event of a watch.
pub fn table(
    kind: &Kind,
    metadata: Value,
    objects: &[Value],
    include: Include,
    columns: bool,
    now: Timestamp,
) -> Value {
    let definitions: Vec<_> = kind.columns.iter().filter(|_| columns).map(definition).collect();
    let rows: Vec<_> = objects.iter().map(|object| row(kind, object, include, now)).collect();
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata,
        "columnDefinitions": if columns { json!(definitions) } else { Value::Null }, "rows": rows,
    })
}

/// Only the metadata of an object, as a PartialObjectMetadata.
pub fn partial(object: &Value) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": object["metadata"]})
}

fn definition(column: &Column) -> Value {
    json!({
        "name": column.name, "type": column.type_.name(), "format": if column.name == "Name" { "name" } else { "" },
        "description": column.description, "priority": column.priority,
    })
}

fn row(kind: &Kind, object: &Value, include: Include, now: Timestamp) -> Value {
    let cells: Vec<_> = kind.columns.iter().map(|column| cell(column, object, now)).collect();
    match include {
        Include::None => json!({"cells": cells}),
        Include::Metadata => json!({"cells": cells, "object": partial(object)}),
        Include::Object => json!({"cells": cells, "object": object}),
    }
}

fn cell(column: &Column, object: &Value, now: Timestamp) -> Value {
    let since = |then: &Value| match Timestamp::deserialize(then) {
        Ok(then) => human_duration(now.millis_since(then)),
        Err(_) => "<unknown>".to_owned(),
    };
    match (column.type_, (column.cell)(object)) {
        (_, Value::Null) => json!("<none>"),
        (ColumnType::Date, value) => json!(since(&value)),
        (ColumnType::Checked, pair @ Value::Array(_)) => {
            json!(format!("{} (checked {} ago)", pair[0].as_str().unwrap_or_default(), since(&pair[1])))
        }
        (_, value) => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;

    #[test]
    fn a_row_has_a_cell_for_every_column_whatever_the_object_lacks() {
        for kind in kinds::all() {
            for object in [json!({}), json!({"spec": [], "status": "odd", "metadata": {"creationTimestamp": 5}})] {
                let table = table(kind, json!({}), &[object], Include::Metadata, true, Timestamp::from_seconds(0));
                let cells = table["rows"][0]["cells"].as_array().expect("cells");
                assert_eq!(Some(cells.len()), table["columnDefinitions"].as_array().map(Vec::len), "{}", kind.plural);
            }
        }
    }
}
