//! A backup that goes into a mesh in use, or undoes a mistake.

use starling_tests::starling;

use super::{
    away::{comes_to_serve, delete_key, deploy, set_key},
    *,
};

async fn try_command(node: &Node, line: &str) -> Output {
    starling(&Vec::from_iter(line.split(' ').chain(["--admin", &node.admin_url()]))).await
}

pub(super) async fn command(node: &Node, line: &str) -> String {
    let output = try_command(node, line).await;
    assert_eq!(output.code, Some(0), "{line}: {output:?}");
    output.stdout
}

pub(super) async fn backup(node: &Node) -> String {
    let file = node.dir().join("backup").display().to_string();
    command(node, &format!("backup {file} --buckets")).await;
    file
}

#[tokio::test]
async fn a_restore_merges_code_and_keys_by_name_and_only_once() {
    let (old, new) = (lone_node("").await, lone_node("").await);
    for (node, name) in [(&old, "f"), (&new, "g")] {
        deploy(node, name).await;
        set_key(node, name, name).await;
        set_key(node, "both", name).await;
    }
    let restore = format!("restore {}", backup(&old).await);
    command(&new, &restore).await;
    comes_to_serve(&new, "/f?f,g,both", "f f,g,g").await;
    delete_key(&new, "f").await;
    assert!(command(&new, &restore).await.contains("0 buckets"));
    assert_eq!(visit(&new, "/g?f,g").await.text(), "g ,g");
    assert_eq!(new.admin_json("/v1/status").await["problems"], serde_json::json!([]));
}

#[tokio::test]
async fn chosen_names_are_overwritten_and_all_others_stay() {
    let node = Node::builder().origin("http://127.0.0.1:1").start().await;
    let definition = directory([("site", format!("hosts = ['{HOST}']\nbucket = {{}}"))]);
    command(&node, &format!("services set site {}/site", path(&definition))).await;
    deploy(&node, "f").await;
    tokio::join!(set_key(&node, "a", "1"), set_key(&node, "a/b", "1"));
    command(&node, "lists add bad 192.0.2.1").await;
    push(&node, &[path(&directory([("page", "good")]))]).await;
    let file = backup(&node).await;
    let names = "bucket/site\nfunction/site/f\nkey/site/data/a\nkey/site/data/a/b\nlist/bad\nservice/site\n";
    assert_eq!(command(&node, &format!("restore {file} --list")).await, names);

    delete_key(&node, "a").await;
    set_key(&node, "a/b", "2").await;
    push(&node, &[path(&directory([("page", "bad")]))]).await;
    for mistake in [
        "functions delete f --service site",
        "lists delete bad",
        "lists add bad 192.0.2.2",
        "services delete site",
    ] {
        command(&node, mistake).await;
    }
    for (only, why) in [("list/bad list/typo", "list/typo"), ("function/site/f", "needs service/site")] {
        let refused = try_command(&node, &format!("restore {file} --only {only}")).await;
        assert!(refused.code == Some(1) && refused.stderr.contains(why), "{refused:?}");
    }
    command(&node, &format!("restore {file} --only function key/site/data/a service/site list/bad")).await;
    comes_to_serve(&node, "/f?a,a/b", "f 1,2").await;
    let list = node.admin_get("/v1/lists/bad").await.text();
    assert!(list.contains("192.0.2.1") && !list.contains("192.0.2.2"), "{list}");
    assert_eq!(visit(&node, "/page").await.text(), "bad");
    command(&node, &format!("restore {file} --only bucket/site")).await;
    assert_eq!(visit(&node, "/page").await.text(), "good");
}

#[tokio::test]
async fn a_backup_without_a_lineage_merges_and_overwrites() {
    let (node, file) =
        (lone_node("").await, concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/backup-1-functions"));
    set_key(&node, "new", "2").await;
    command(&node, &format!("restore {file}")).await;
    comes_to_serve(&node, "/f?old,new", "f 1,2").await;
    assert_eq!(visit(&node, "/page").await.text(), "saved");
    assert!(node.admin_get("/v1/lists/bad").await.text().contains("192.0.2.1"));
    delete_key(&node, "old").await;
    for (only, expected) in [("", "f ,2"), (" --only key/site", "f 1,2")] {
        command(&node, &format!("restore {file}{only}")).await;
        assert_eq!(visit(&node, "/f?old,new").await.text(), expected);
    }
}
