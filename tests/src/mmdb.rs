//! Writes GeoIP files in the MaxMind DB format, for both address families.

use std::net::IpAddr;

use serde_json::{Value, json};

#[derive(Clone, Copy)]
enum Branch {
    Empty,
    Node(usize),
    Data(usize),
}

/// A file of networks that do not overlap, each with its prefix length and record.
pub fn database(networks: impl IntoIterator<Item = (IpAddr, u8, Value)>) -> Vec<u8> {
    let (mut tree, mut data) = (vec![[Branch::Empty; 2]], Vec::new());
    for (address, bits, record) in networks {
        let (number, bits) = match address {
            IpAddr::V4(v4) => (u128::from(v4.to_bits()), 96 + bits),
            IpAddr::V6(v6) => (v6.to_bits(), bits),
        };
        let side = |depth: u8| (number >> (127 - depth)) as usize & 1;
        let last = (0..bits - 1).fold(0, |node, depth| {
            if let Branch::Node(next) = tree[node][side(depth)] {
                return next;
            }
            tree[node][side(depth)] = Branch::Node(tree.len());
            tree.push([Branch::Empty; 2]);
            tree.len() - 1
        });
        tree[last][side(bits - 1)] = Branch::Data(data.len());
        data.extend(encode(&record));
    }
    let pointer = |branch: &Branch| match branch {
        Branch::Empty => tree.len(),
        Branch::Node(node) => *node,
        Branch::Data(offset) => tree.len() + 16 + offset,
    };
    let metadata = map(vec![
        ("binary_format_major_version", field(5, 1, &[2])),
        ("binary_format_minor_version", field(5, 0, &[])),
        ("build_epoch", field(9, 1, &[1])),
        ("database_type", encode(&json!("Test"))),
        ("description", encode(&json!({}))),
        ("ip_version", field(5, 1, &[6])),
        ("languages", encode(&json!([]))),
        ("node_count", field(6, 4, &(tree.len() as u32).to_be_bytes())),
        ("record_size", field(5, 1, &[32])),
    ]);
    let nodes = tree.iter().flatten().flat_map(|branch| (pointer(branch) as u32).to_be_bytes()).collect();
    [nodes, vec![0; 16], data, b"\xab\xcd\xefMaxMind.com".to_vec(), metadata].concat()
}

fn encode(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => field(2, text.len(), text.as_bytes()),
        Value::Number(number) => match number.as_u64() {
            // Some writers choose the smallest type.
            Some(whole @ ..=0xffff) => field(5, 2, &(whole as u16).to_be_bytes()),
            Some(whole) => field(6, 4, &(whole as u32).to_be_bytes()),
            None => field(3, 8, &number.as_f64().expect("it is a number").to_be_bytes()),
        },
        Value::Object(members) => {
            map(members.iter().map(|(key, value)| (key.as_str(), encode(value))).collect())
        }
        Value::Array(items) => field(11, items.len(), &items.iter().flat_map(encode).collect::<Vec<_>>()),
        Value::Bool(truth) => field(14, usize::from(*truth), &[]),
        Value::Null => panic!("the format has no null"),
    }
}

fn map(members: Vec<(&str, Vec<u8>)>) -> Vec<u8> {
    let head = field(7, members.len(), &[]);
    members.into_iter().fold(head, |bytes, (key, value)| [bytes, encode(&json!(key)), value].concat())
}

fn field(kind: u8, size: usize, payload: &[u8]) -> Vec<u8> {
    assert!(size < 29, "longer sizes need more bytes");
    let head = if kind < 8 { vec![(kind << 5) | size as u8] } else { vec![size as u8, kind - 7] };
    [&head[..], payload].concat()
}
