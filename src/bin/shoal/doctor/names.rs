//! The name of each finding, and where its cause lies.

/// Where the cause of a finding lies, which decides whether it fails `shoal doctor --local`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FindingCause {
    ThisHost,
    /// On another host, or in a service.
    Elsewhere,
    /// On the hosts that are the finding's subjects.
    Subjects,
    /// Two hosts have different settings. If other members understand this agent, the sender has the wrong ones.
    Sender,
    /// Large datagrams are lost between two hosts. If they reach another member, this host is not the narrow one.
    NarrowPath,
}

macro_rules! finding_names {
    ($($variant:ident = $name:literal, $cause:ident;)*) => {
        /// `docs/doctor.md` has a section for each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
        pub(crate) enum FindingName {
            $(#[serde(rename = $name)] $variant,)*
        }

        impl FindingName {
            pub(crate) const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(crate) const fn cause(self) -> FindingCause {
                match self {
                    $(Self::$variant => FindingCause::$cause,)*
                }
            }
        }
    };
}

finding_names! {
    Isolated = "isolated", ThisHost;
    SendsRefused = "sends_refused", ThisHost;
    PacketLoss = "packet_loss", Subjects;
    ClosedToNewHosts = "closed_to_new_hosts", Elsewhere;
    Segments = "segments", ThisHost;
    LinkBrokenThere = "link_broken_there", Elsewhere;
    LinkBrokenBack = "link_broken_back", ThisHost;
    MemberFailed = "member_failed", Elsewhere;
    MembersFailed = "members_failed", Elsewhere;
    MembersGone = "members_gone", Elsewhere;
    MemberSilent = "member_silent", Elsewhere;
    MemberFlapping = "member_flapping", Subjects;
    NotJoined = "not_joined", ThisHost;
    CatalogIncomplete = "catalog_incomplete", ThisHost;
    JoinUnanswered = "join_unanswered", ThisHost;
    JoinProgramFailed = "join_program_failed", ThisHost;
    ClusterChanged = "cluster_changed", ThisHost;
    JoinUnresolved = "join_unresolved", ThisHost;
    LargeLostThere = "large_lost_there", NarrowPath;
    LargeLostBack = "large_lost_back", NarrowPath;
    LargeLost = "large_lost", NarrowPath;
    AddressGone = "address_gone", ThisHost;
    AddressShared = "address_shared", Subjects;
    AdvertiseUnreachable = "advertise_unreachable", ThisHost;
    MemberOnLoopback = "member_on_loopback", Elsewhere;
    SeenElsewhere = "seen_elsewhere", ThisHost;
    NameTaken = "name_taken", Subjects;
    NameLost = "name_lost", ThisHost;
    IdentifierClash = "identifier_clash", Subjects;
    LinkDown = "link_down", ThisHost;
    ClusterSilent = "cluster_silent", Elsewhere;
    ConsulTokenUnknown = "consul_token_unknown", ThisHost;
    ConsulUnreachable = "consul_unreachable", ThisHost;
    InstanceHidden = "instance_hidden", ThisHost;
    RemoteDrain = "remote_drain", ThisHost;
    WriterConflict = "writer_conflict", Elsewhere;
    ServiceUnavailable = "service_unavailable", Elsewhere;
    ServiceVanished = "service_vanished", Elsewhere;
    ServiceOnLastResort = "service_on_last_resort", Elsewhere;
    ServiceOnStandby = "service_on_standby", Elsewhere;
    ServiceDegraded = "service_degraded", Elsewhere;
    InstanceRefuses = "instance_refuses", Elsewhere;
    InstanceUnreachable = "instance_unreachable", Elsewhere;
    InstanceMute = "instance_mute", Elsewhere;
    ServerWithoutAgent = "server_without_agent", Elsewhere;
    ServerGone = "server_gone", Elsewhere;
    WriterAnswers = "writer_answers", Elsewhere;
    WriterRefuses = "writer_refuses", Elsewhere;
    WriterSilent = "writer_silent", Elsewhere;
    WriterUnknown = "writer_unknown", Elsewhere;
    ListensOnLoopback = "listens_on_loopback", ThisHost;
    ResolverNotForwarding = "resolver_not_forwarding", ThisHost;
    ResolverDropIn = "resolver_drop_in", ThisHost;
    ResolverWithoutUpstream = "resolver_without_upstream", ThisHost;
    XdsRejected = "xds_rejected", ThisHost;
    GossipInPlain = "gossip_in_plain", ThisHost;
    TransitionOpen = "transition_open", ThisHost;
    DeadlinePassed = "deadline_passed", ThisHost;
    DeadlineFar = "deadline_far", ThisHost;
    LockedOut = "locked_out", Elsewhere;
    KeyFileUnused = "key_file_unused", ThisHost;
    KeyringWithoutFile = "keyring_without_file", ThisHost;
    KeyLeaked = "key_leaked", ThisHost;
    KeyExposed = "key_exposed", ThisHost;
    FormerMismatch = "former_mismatch", ThisHost;
    KeyMissing = "key_missing", Subjects;
    KeyNotSaved = "key_not_saved", ThisHost;
    KeysMixed = "keys_mixed", Elsewhere;
    UnknownKey = "unknown_key", Sender;
    SealedElsewhere = "sealed_elsewhere", Sender;
    Unsealed = "unsealed", Sender;
    Forged = "forged", Sender;
    OtherCluster = "other_cluster", Sender;
    MemberMoved = "member_moved", Elsewhere;
    OtherUser = "other_user", Elsewhere;
    GossipOpenToAllUsers = "gossip_open_to_all_users", ThisHost;
    Malformed = "malformed", ThisHost;
    OtherProtocol = "other_protocol", Sender;
    DatagramsTooLarge = "datagrams_too_large", ThisHost;
    ClockSkew = "clock_skew", Subjects;
    ClockJumped = "clock_jumped", ThisHost;
    ReceiveBufferOverflow = "receive_buffer_overflow", ThisHost;
    ReceiveBufferSmall = "receive_buffer_small", ThisHost;
    CpuShortage = "cpu_shortage", ThisHost;
    Stalls = "stalls", ThisHost;
    LocalHealth = "local_health", ThisHost;
    FileDescriptors = "file_descriptors", ThisHost;
    DiskHangs = "disk_hangs", ThisHost;
    DataDirUnwritable = "data_dir_unwritable", ThisHost;
    DiskFull = "disk_full", ThisHost;
    StateNotSaved = "state_not_saved", ThisHost;
    SocketOpenToAll = "socket_open_to_all", ThisHost;
    RecordsHidden = "records_hidden", ThisHost;
    RecordsRefused = "records_refused", ThisHost;
    RestartWouldFail = "restart_would_fail", ThisHost;
    RestartWouldLeave = "restart_would_leave", ThisHost;
    RestartWouldOpen = "restart_would_open", ThisHost;
    ConfigDiffers = "config_differs", ThisHost;
    AgentWarning = "agent_warning", ThisHost;
    ConfigFaulty = "config_faulty", ThisHost;
    TemplateFailing = "template_failing", ThisHost;
    CertificateUnusable = "certificate_unusable", ThisHost;
    RegistrarDown = "registrar_down", ThisHost;
    ProxyDown = "proxy_down", Subjects;
    ProxyUnreported = "proxy_unreported", ThisHost;
    ProxyProblem = "proxy_problem", ThisHost;
    ProxyRefusing = "proxy_refusing", Elsewhere;
    NamesBlocked = "names_blocked", ThisHost;
    NamesNotResolved = "names_not_resolved", ThisHost;
    NamesCaptured = "names_captured", ThisHost;
    NamesWithoutService = "names_without_service", Elsewhere;
    UnsupportedVersion = "unsupported_version", Elsewhere;
    VersionsMixed = "versions_mixed", Elsewhere;
    PoolFull = "pool_full", ThisHost;
    RequestsUnsupported = "requests_unsupported", ThisHost;
    RequestsRefused = "requests_refused", ThisHost;
    NoAgent = "no_agent", ThisHost;
    StaleSocket = "stale_socket", ThisHost;
    NoSocket = "no_socket", ThisHost;
    SocketDenied = "socket_denied", ThisHost;
    AgentSilent = "agent_silent", ThisHost;
    PortInUse = "port_in_use", ThisHost;
    DataDirInUse = "data_dir_in_use", ThisHost;
    ConfigInvalid = "config_invalid", ThisHost;
    ConfigUnchecked = "config_unchecked", ThisHost;
}

impl std::fmt::Display for FindingName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}
