//! Where a Service or an Ingress can be reached from outside its cluster.

use serde_json::Value;

use super::facts::{items, string};
use crate::model::report::Endpoint;

/// `None` for other kinds, and for objects without an external address. The component is left empty.
pub fn endpoint(live: &Value) -> Option<Endpoint> {
    let kind = live["kind"].as_str()?;
    let ports = match (live["apiVersion"].as_str()?, kind) {
        ("v1", "Service") => {
            items(live, "/spec/ports").filter_map(|port| port["port"].as_u64()?.try_into().ok()).collect()
        }
        ("networking.k8s.io/v1", "Ingress") => {
            [80].into_iter().chain(live.pointer("/spec/tls/0").map(|_| 443)).collect()
        }
        _ => return None,
    };
    let balancers = items(live, "/status/loadBalancer/ingress").flat_map(|entry| [&entry["ip"], &entry["hostname"]]);
    let endpoint = Endpoint {
        component: String::new(),
        kind: kind.to_owned(),
        name: string(live, "/metadata/name"),
        addresses: sorted(balancers.chain(items(live, "/spec/externalIPs"))),
        hosts: sorted(items(live, "/spec/rules").map(|rule| &rule["host"])),
        ports,
    };
    (!endpoint.addresses.is_empty()).then(|| endpoint.bounded())
}

/// Another order in the object must not change the report.
fn sorted<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    let mut texts: Vec<String> = values.filter_map(Value::as_str).map(str::to_owned).collect();
    texts.sort();
    texts.dedup();
    texts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(kind: &str, spec: Value, balancers: Value) -> Value {
        let version = if kind == "Ingress" { "networking.k8s.io/v1" } else { "v1" };
        let status = json!({"loadBalancer": {"ingress": balancers}});
        let found = endpoint(&json!({"apiVersion": version, "kind": kind, "spec": spec, "status": status}));
        json!(found.map(|found| (found.addresses, found.hosts, found.ports)))
    }

    #[test]
    fn only_external_addresses_are_endpoints() {
        let service = json!({"clusterIP": "10.0.0.1", "ports": [{"port": 5432}]});
        assert_eq!(found("Service", service.clone(), json!([])), Value::Null);
        let balancers = json!([{"hostname": "lb.example"}, {"ip": "192.0.2.1"}]);
        assert_eq!(found("Service", service, balancers.clone()), json!([["192.0.2.1", "lb.example"], [], [5432]]));
        assert_eq!(found("Service", json!({"externalIPs": ["192.0.2.2"]}), Value::Null)[0], json!(["192.0.2.2"]));
        let ingress = json!({"rules": [{"host": "shop.example"}, {"host": "shop.example"}, {}], "tls": [{}]});
        let expected = json!([["192.0.2.1"], ["shop.example"], [80, 443]]);
        assert_eq!(found("Ingress", ingress, json!([{"ip": "192.0.2.1"}])), expected);
        assert_eq!(found("ConfigMap", json!({}), balancers), Value::Null);
        let many = (0..100).map(|number| json!({"ip": format!("192.0.2.{number}")})).collect();
        assert_eq!(found("Service", json!({}), many)[0].as_array().map(Vec::len), Some(16));
    }
}
