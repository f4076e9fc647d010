use super::*;

#[test]
fn the_firewall_gives_the_verdicts_of_modsecurity() {
    let is_long = std::env::var_os("STARLING_LONG").is_some_and(|long| long == "1");
    let files = Files::find(DEBIAN_RULES.as_ref()).unwrap();
    let set = files.compile().unwrap();
    set.self_test().unwrap();
    for (paranoia, count) in if is_long { [(1, 20_000), (2, 20_000)] } else { [(1, 1_200), (2, 400)] } {
        let samples = requests::generate(count, paranoia.into());
        let comparison = Comparison::new(&files, &set, &samples, paranoia).unwrap();
        println!("paranoia level {paranoia}: {comparison}");
        assert!(comparison.same_verdict * 1000 >= count * 995);
        assert!(comparison.same_rules * 100 >= count * 98);
        assert!(comparison.ordinary_blocked[0] <= comparison.ordinary_blocked[1]);
        if paranoia == 1 {
            let groups: BTreeSet<u32> = comparison.common_rules.iter().map(|rule| rule / 1000).collect();
            assert_eq!(
                groups,
                [200, 911, 913, 920, 921, 922, 930, 931, 932, 933, 934, 941, 942, 943, 944].into()
            );
        }
    }
}
