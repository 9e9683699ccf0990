//! The numbers of entry kinds and of extension fields, with one table for each set.
//!
//! A number never changes and is never used again. The sets are open, because an agent stores and relays the
//! numbers that a newer version has added. A row is therefore a plain integer constant, not an enum variant.
//! `docs/internals/protocol.md` (section 6) specifies the bodies and values.

/// Defines a module with one constant for each row of a table.
macro_rules! numbers {
    ($(#[$doc:meta])* mod $set:ident: $int:ident { $( $number:literal $name:ident $meaning:literal; )+ }) => {
        $(#[$doc])*
        pub mod $set {
            /// Makes a duplicate number a compile error.
            #[allow(non_camel_case_types, clippy::upper_case_acronyms, reason = "named like the constants")]
            #[repr($int)]
            enum UniqueNumber {
                $( $name = $number, )+
            }

            $( #[doc = $meaning] pub const $name: $int = UniqueNumber::$name as $int; )+
        }
    };
}

numbers! {
    /// The kinds of catalog entries.
    mod entry_kind: u8 {
        0  NODE           "The node's own record. The id is empty.";
        1  SERVICE        "A service instance, under its id.";
        2  CHECK          "A health check, under its id.";
        3  PART           "A part of a large service. The id has the instance, a hash and the part's number.";
        4  PORT_REPORT    "The result of checking a failed node's ports. The id is that node's key in hex.";
        5  VALUE          "A value that an embedding program publishes, under its key.";
        6  LINKED         "Data about a linked cluster. The id begins with a letter that selects the body.";
        7  QUERY          "A prepared query. The id is its name in lower case.";
        8  RETURN_MARK    "The epoch and incarnation with which the node came back. The id is empty.";
        9  CRASH_LIST     "The instances that were deleted because their process failed. The id is empty.";
        10 HANDSHAKE_PORT "A port whose healthy server ignores EOF. The id is the port in decimal.";
        11 REMOTE_DRAIN   "A remote drain. The id is the drain's, in 16 lower-case hex digits.";
    }
}

numbers! {
    /// The extension fields of a node's record.
    mod node_field: u16 {
        1  KEYS             "The ids of the node's keys.";
        2  ON_AGENT_FAILURE "The `OnAgentFailure` of all the node's services.";
        3  SUSPICION_MIN    "The node's `suspicion_min` in milliseconds.";
        4  MIGRATION        "A migration: the deadline (u64, little endian), a byte of flags, and the name.";
        5  JOIN_PROGRAM     "The status of the node's join program, if it has one.";
        6  RELAY            "The node relays along trees. One live member without it makes everyone gossip.";
        7  RETURN_MARKS     "The node marks its returns in its table.";
        8  TRANSIENT        "The node has neither a data directory nor a fixed port.";
        9  METRICS          "The address of the node's metrics listener.";
        10 OFFERED_KEYS     "The ids of the keys in a key file that is unrelated to the node's keyring.";
    }
}

numbers! {
    /// The extension fields of a service's record.
    mod service_field: u16 {
        1 PARTS            "The hash and the number of a large service's parts.";
        2 PORTS            "The named ports.";
        3 ON_AGENT_FAILURE "The service's `OnAgentFailure`.";
        4 LOCALITY         "The region, a line feed, and the zone.";
        5 URLS             "The tagged addresses that are URLs.";
        6 SIGNATURE        "The signature of a protected service.";
        7 OWN_WEIGHTS      "A holder has set its own weights. Saved with the holder, but never published.";
        8 UDP              "The server has opened only a UDP socket.";
    }
}

numbers! {
    /// The extension fields of a check's record.
    mod check_field: u16 {
        1 REMOVAL_DELAY "The seconds for which the check may be critical before its instance is removed.";
        2 REMOTE_DRAIN  "The check is derived from a remote drain.";
    }
}
