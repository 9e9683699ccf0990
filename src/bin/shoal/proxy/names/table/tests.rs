use super::*;
use proptest::prelude::*;

fn table_in(directory: &Path) -> NameTable {
    NameTable::new(directory, NameRange::parse("10.244.0.0/16").unwrap(), NameDomain::default())
}

fn name(service: &str) -> VirtualName {
    VirtualName::parse(&format!("{service}.virtual")).unwrap()
}

fn used_by(service: &str) -> NameUsage {
    NameUsage { is_in_hosts: false, service: Some(service.to_owned()) }
}

/// Names that all prefer one address.
fn colliding_names(range: NameRange) -> Vec<VirtualName> {
    let mut by_address: BTreeMap<Ipv4Addr, Vec<VirtualName>> = BTreeMap::new();
    for name in (0..).map(|number| name(&format!("s{number}"))) {
        let rivals = by_address.entry(range.choices(&name.to_string()).next().unwrap()).or_default();
        rivals.push(name);
        if rivals.len() == 3 {
            return rivals.clone();
        }
    }
    unreachable!()
}

#[test]
fn first_format_opens_as_an_editor_saves_it() {
    let directory = tempfile::tempdir().unwrap();
    let text = "\u{feff}shoal-names 1 10.244.0.0/16 consul\r\n10.244.7.33 web.virtual dns web\r\n\r\n10.244.4.12\tdb.virtual.eu hosts -";
    fs::write(directory.path().join(FILE), text).unwrap();
    let mut table = table_in(directory.path());

    table.refresh("").unwrap();

    let expected = "shoal-names 1 10.244.0.0/16 consul\n10.244.4.12 db.virtual.eu hosts -\n10.244.7.33 web.virtual dns web\n";
    assert_eq!((fs::read_to_string(table.path()).unwrap().as_str(), table.notes.len()), (expected, 0));
}

#[test]
fn address_of_a_name_is_the_same_in_every_version() {
    assert_eq!(NameRange::DEFAULT.choices("web.virtual").next().unwrap().to_string(), "245.109.235.24");
}

#[test]
fn later_format_is_not_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(FILE), "shoal-names 2\n").unwrap();

    let error = table_in(directory.path()).refresh("").unwrap_err();

    assert!(error.to_string().ends_with("it has the format 2: expected 1"), "{error}");
    assert_eq!(fs::read_to_string(directory.path().join(FILE)).unwrap(), "shoal-names 2\n");
}

#[test]
fn names_without_a_service_leave_room_for_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let line = |number: usize, service| {
        format!("10.244.{}.{} s{number}.virtual dns {service}\n", 1 + number / 200, 1 + number % 200)
    };
    let mut lines = String::from_iter((0..UNUSED_MAX).map(|number| line(number, "-")));
    fs::write(directory.path().join(FILE), &lines).unwrap();
    let mut table = table_in(directory.path());

    assert!(matches!(table.reserve(&name("typo"), NameUsage::default()), Err(NameRefusal::TooManyUnused)));
    assert!(table.reserve(&name("s7"), NameUsage::default()).is_ok());
    assert!(table.reserve(&name("web"), used_by("web")).is_ok());

    lines.extend((UNUSED_MAX..NAMES_MAX).map(|number| line(number, "s")));
    fs::write(directory.path().join(FILE), &lines).unwrap();
    assert!(matches!(table_in(directory.path()).reserve(&name("db"), used_by("db")), Err(NameRefusal::Full)));
}

#[test]
fn lines_of_etc_hosts_restore_a_lost_table_and_wrong_ones_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let mut table = table_in(directory.path());

    table
        .refresh("127.0.0.1 localhost\n10.244.9.9 db.example.com db.virtual.consul # x\n10.244.9.9 web.virtual.consul\n#10.244.8.8 old.virtual.consul")
        .unwrap();

    let entries =
        Vec::from_iter(table.entries().iter().map(|(name, entry)| format!("{name} {}", entry.address)));
    assert_eq!(entries, ["db.virtual 10.244.9.9"]);
    assert!(
        matches!(&table.notes[..], [note] if note.starts_with("line 3 of /etc/hosts gives web.virtual.consul"))
    );
}

#[test]
fn name_that_cannot_be_saved_gets_no_address() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("names.new")).unwrap();
    let mut table = table_in(directory.path());

    assert!(matches!(table.reserve(&name("web"), used_by("web")), Err(NameRefusal::Disk(..))));
    assert!(table.entries().is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Two processes reserve names and restart. While one of them runs, the file may be deleted or damaged.
    #[test]
    fn address_never_changes_its_name(steps in prop::collection::vec((0..2_usize, 0..7_usize), 1..16)) {
        let directory = tempfile::tempdir().unwrap();
        let mut tables = [table_in(directory.path()), table_in(directory.path())];
        let (names, mut given) = (colliding_names(tables[0].range), BTreeMap::new());
        for (process, step) in steps {
            let table = &mut tables[process];
            if let Some(name) = names.get(step) {
                let address = table.reserve(name, NameUsage::default()).unwrap().address;
                prop_assert_eq!(*given.entry(name).or_insert(address), address);
                prop_assert_eq!(BTreeSet::from_iter(given.values()).len(), given.len());
            } else if step < 5 {
                *table = table_in(directory.path());
            } else {
                table.refresh("").unwrap();
                fs::write(table.path(), if step == 5 { &b""[..] } else { b"\xff\0 junk" }).unwrap();
                table.refresh("").unwrap();
                prop_assert!(!table.notes.is_empty() || given.is_empty());
            }
        }
    }
}

proptest! {
    #![proptest_config(shoal_testkit::cases(640))]

    #[test]
    fn any_file_gives_a_table_that_reads_back_the_same(
        text in "((10\\.24[45]\\.[07]\\.[0-3]|shoal-names|\\PC{0,3})[ \t](1|(a|B|_a|é|-|#|port|dc)\\.virtual(\\.[a-b])?|\\PC{0,3}) (dns|hosts|x)? (web|-|\\PC{0,3})\r?\n){0,8}",
    ) {
        let table = || table_in(Path::new("/unused"));
        let Ok(entries) = table().merged_with(&text) else {
            prop_assert!(text.contains(HEADER));
            return Ok(());
        };

        let mut reader = table();
        prop_assert_eq!(&reader.merged_with(&reader.text_of(&entries)).unwrap(), &entries);
        prop_assert_eq!((reader.notes.len(), entries.addresses.len()), (0, entries.by_name.len()));
    }
}
