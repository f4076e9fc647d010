//! Exports of spreadsheets as the files of `purge` and `warm`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn one_table_warms_and_purges_the_same_pages() {
    let (origin, node) = site("").await;
    let tables = [
        "@/a.html,Home,12\n@/b.html,About us,3",
        "@/a.html,\n@/b.html",
        "@/a.html, @/b.html",
        "URL\n@/a.html\n@/b.html",
        "Title;URL;Clicks\r\n\"Home;\nnew\";@/a.html;1.200\r\nAbout;@/b.html;0\r\nTotal;;1.200\r\n",
    ];
    for (table, round) in tables.into_iter().zip(1..) {
        let file = write(&node, "pages.csv", table.replace('@', &format!("http://{HOST}")));
        command(&node, &["warm", "--file", &file]).await;
        assert_eq!(
            [origin.count("/a.html"), origin.count("/b.html"), origin.total()],
            [round, round, 2 * round],
            "{table}"
        );
        command(&node, &["purge", "--file", &file]).await;
    }
    get(&node, "/a.html", &[]).await;
    assert_eq!(origin.count("/a.html"), tables.len() + 1);
}
