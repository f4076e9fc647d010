//! The memory budget, under a limit of 512 MiB that the kernel enforces.

mod group;
mod long;
mod work;

use bytes::Bytes;
use starling_tests::{Node, NodeBuilder, Output, Request, TestOrigin, content, starling};

use self::group::Group;

const MIB: u64 = 1 << 20;
const LIMIT_BYTES: u64 = 512 * MIB;

/// It allocates `?mib=`, and keeps that with `&keep`.
const SCRIPT: &str = "const kept = [];
export default { async fetch(request) {
  const query = new URL(request.url).searchParams, bytes = new Uint8Array(query.get('mib') << 20).fill(1);
  if (query.has('keep')) kept.push(bytes);
  return query.has('fetch') ? fetch(request) : new Response(String(bytes.length >> 20));
} };";

/// Each service has its name as its host, and these further keys.
fn builder(group: &Group, origin: &TestOrigin, services: &[(&str, &str)]) -> NodeBuilder {
    let service = |(name, keys): &(&str, &str)| {
        format!("[[services]]\nname = '{name}'\nhosts = ['{name}']\norigins = ['{}']\n{keys}\n", origin.url())
    };
    let store = "[store]\nmemory_bytes_max = '25%'\ndisk_bytes_max = '512MiB'\n".to_owned();
    group.around(Node::builder().toml(store + &services.iter().map(service).collect::<String>()))
}

fn get(service: &str, target: &str) -> Request {
    Request::get(target).host(service)
}

/// Runs a command whose last argument is a file with this text.
async fn with_file(node: &Node, command: &[&str], name: &str, text: &str) -> Output {
    let file = node.dir().join(name);
    std::fs::write(&file, text).unwrap();
    starling(&[command, &[file.to_str().unwrap(), "--admin", &node.admin_url()]].concat()).await
}

async fn set_function(node: &Node, service: &str) {
    let command = ["functions", "set", "--service", service, "--cpu", "30s", "main"];
    let output = with_file(node, &command, "main.js", SCRIPT).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// A black picture, whose file is tiny but for a chunk that decoders skip.
fn png(width: u32, height: u32, padding_bytes: usize) -> Bytes {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, width, height);
    encoder.set_depth(png::BitDepth::One);
    let mut writer = encoder.write_header().unwrap();
    writer.write_image_data(&vec![0; (width.div_ceil(8) * height) as usize]).unwrap();
    writer.write_chunk(png::chunk::ChunkType(*b"paDd"), &content(1, padding_bytes)).unwrap();
    writer.finish().unwrap();
    file.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_default_cache_takes_no_huge_pages_on_any_machine() {
    let node = Node::builder().origin("http://127.0.0.1:1").start().await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
