//! Segments that are damaged after they were verified and sent by `sendfile`.

use super::*;

/// Changes the mark, and restores the modification time.
const OVERWRITE: &str = "touch -r $f time; printf X | dd of=$f bs=1 seek=$at conv=notrunc; touch -r time $f";
/// Changes the mark on the device.
const ROT: &str =
    "sync -f b; printf X | dd of=b.img bs=1 seek=$(grep -abom1 $mark b.img | cut -d: -f1) conv=notrunc";
/// Evicts the file from the page cache, and waits until the mark's page has left. The kernel keeps a page while a packet refers to
/// it, and a core may free the packets that it has sent only when it receives the next one.
const EVICT: &str = "sync -f b; timeout 60 python3 -c 'import ctypes, mmap, os, socket, sys, time
file, at = os.open(sys.argv[1], os.O_RDONLY), int(sys.argv[2])
page = mmap.mmap(file, 1, access=mmap.ACCESS_COPY, offset=at - at % mmap.PAGESIZE)
address, state = ctypes.byref(ctypes.c_char.from_buffer(page)), ctypes.c_ubyte()
own, cores = socket.socket(type=socket.SOCK_DGRAM), os.sched_getaffinity(0)
own.bind((\"127.0.0.1\", 0))
while True:
    os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(1), ctypes.byref(state)) == 0
    if not state.value & 1: break
    for core in cores:
        os.sched_setaffinity(0, [core])
        own.sendto(bytes(1), own.getsockname())
    time.sleep(0.01)' $f $at";
/// Brings all pages back but that of the mark.
const LEAVE_HOLE: &str = "python3 -c 'import os, sys
file, at = os.open(sys.argv[1], os.O_RDONLY), int(sys.argv[2])
os.posix_fadvise(file, 0, 0, os.POSIX_FADV_RANDOM)
for page in set(range(1024)) - {at // 4096}: os.pread(file, 4096, page * 4096)' $f $at";
/// Only a segment that is unchanged for two seconds leaves by `sendfile`.
const UNTIL_QUIET: &str = "until [ $(($(date +%s) - $(stat -c %Z $f))) -gt 2 ]; do sleep 0.1; done";

/// The mark has a segment that holds no other body.
const MARK_AT: usize = 1_400_000;
/// The memory tier keeps no slice of half its size, so the disk has the only copy.
const SLICE_BYTES: usize = 512 << 10;

fn marked(path: &str) -> Bytes {
    let rest = content(2, if path == "/long" { 24 << 20 } else { MARK_AT });
    [&content(1, MARK_AT)[..], format!("mark{path}").as_bytes(), &rest].concat().into()
}

/// Starts a node with these further keys of `[store]`, which has stored the paths.
async fn start(keys: &str, paths: &[&str]) -> (Machine, Site, Node) {
    let (machine, site) = (Machine::start().await, Site::start().await);
    site.origin.answer(|request| Reply::file(request, marked(request.path()), "\"1\""));
    let store = format!("{}\n{keys}", store_on(&machine, &["b"]));
    let node = machine.node().toml(site.config(&store)).start().await;
    for path in paths {
        node.get(path).await.expect_status(200);
    }
    (machine, site, node)
}

/// What leaves by `sendfile` counts as written twice, since its pages are visited before. Writes to the disk count too,
/// and could make up for a slice that memory has sent, which no damage reaches.
async fn until_sent_as_file(node: &Node, path: &str) {
    let written = || -> usize {
        let io = std::fs::read_to_string(format!("/proc/{}/io", node.pid())).unwrap();
        io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).unwrap()
    };
    let other_work = async || {
        let metrics = node.metrics().await;
        let from_memory = metrics.get("starling_slices_read_total", &[("tier", "memory")]);
        (from_memory, metrics.sum_where("starling_volume_written_bytes_total"))
    };
    let body = marked(path);
    until("it is sent from its segments", async || {
        let work_before = other_work().await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        let before = written();
        let response = node.get(path).await;
        assert!(response.body == body);
        let is_sent_as_file = response.is_hit() && written() - before >= 2 * body.len();
        (is_sent_as_file && other_work().await == work_before).then_some(()).ok_or(path.to_owned())
    })
    .await;
}

/// Gives a fault the segment `$f`, which has `$mark` at the offset `$at`.
async fn script(machine: &Machine, path: &str, fault: &str) -> String {
    let found = machine.run(&format!("LC_ALL=C grep -rabo --include='*.seg' mark{path} b")).await;
    let [file, at, ..] = found.split(':').collect::<Vec<_>>()[..] else { panic!("{found}") };
    format!("export LC_ALL=C f={file} at={at} mark=mark{path}; {fault}")
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_right_after_a_hit_costs_a_fetch() {
    let faults = [
        ("/overwritten", OVERWRITE, true),
        ("/truncated", "truncate --size $at $f", true),
        ("/zeroed", "truncate --size $at $f; truncate --size 4M $f", true),
        ("/deleted", "rm $f", false),
        ("/evicted", EVICT, false),
        ("/rotten", &format!("{ROT}; {EVICT}"), true),
        ("/hole", &format!("{ROT}; {EVICT}; {LEAVE_HOLE}"), true),
    ];
    let paths = [&faults.map(|(path, ..)| path)[..], &["/last"]].concat();
    let (machine, site, node) = start(&format!("slice_bytes = {SLICE_BYTES}"), &paths).await;
    for (path, fault, is_lost) in faults {
        until_sent_as_file(&node, path).await;
        let (body, before) = (marked(path), site.origin.count(path));
        let from = SLICE_BYTES - 1;
        let part = node.get_with(path, &[("range", &format!("bytes={from}-2000000"))]).await;
        assert!(part.body == body[from..=2_000_000]);
        machine.run(&script(&machine, path, fault).await).await;
        for _ in 0..2 {
            assert!(node.get(path).await.body == body, "{path}");
        }
        assert_eq!(site.origin.count(path) > before, is_lost, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_download_breaks_off_only_if_what_it_was_sent_is_overwritten() {
    let ((machine, _site, node), body) = (start("", &["/long"]).await, marked("/long"));
    for (fault, is_whole) in [("touch $f", true), (FREEZE, true), (OVERWRITE, false)] {
        // The other segments alone may satisfy the second wait.
        machine.run(&script(&machine, "/long", UNTIL_QUIET).await).await;
        until_sent_as_file(&node, "/long").await;
        let (mut client, mut got) = (node.connect().await, Vec::new());
        let from = MARK_AT - 1_000;
        client.begin(&Request::get("/long").header("range", &format!("bytes={from}-"))).await.unwrap();
        let mut keep = |piece: &[u8]| got.extend_from_slice(piece);
        client.read_exactly(2_000, &mut keep).await.unwrap();
        machine.run(&script(&machine, "/long", fault).await).await;
        let rest = client.read_exactly((body.len() - from - 2_000) as u64, &mut keep).await;
        // If the kernel has evicted the mark's page, the socket has a copy, which no overwrite reaches.
        assert_eq!(rest.is_ok(), got == body[from..], "{fault}");
        assert!(rest.is_ok() || !is_whole, "{fault}");
        if fault == FREEZE {
            machine.run(THAW).await;
        }
    }
}
