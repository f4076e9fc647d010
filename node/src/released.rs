//! Every name that the library `starling` offers.
//!
//! A name in this list is a promise: programs that use it keep compiling. So the list has no glob, and re-exports no module
//! or crate, whose new items would join it unnoticed. The item behind a name may move between crates.

// A deprecated name stays released, and warns the programs that use it.
#![allow(deprecated)]

pub use starling_app::{COMMIT, VERSION};

pub mod access_log {
    pub use starling_base::access_log::{
        Access, AccessLog, Batch, End, FIELDS, Getter, HEADERS, Headers, LineQueue, OpenError, QueueLimits,
        Record, Request, Response, Sampler, Settings, Subscriber, Text, VALUE_BYTES_MAX, Value, request_id,
        timestamp, write_ip,
    };
}

pub mod acme {
    pub use starling_acme::released::{ChallengeResponder, Settings};
    pub use starling_acme::{
        Acme, AcmeError, Challenge, Channels, Exchange, ExternalAccount, OTHER_SECRET, Orderer, Peers, Prove,
        Source, UploadError, Uploads,
    };

    pub mod answers {
        pub use starling_acme::answers::Answer;
        pub use starling_acme::released::ChallengeResponder;
    }

    pub mod plan {
        pub use starling_acme::plan::{
            Budget, RENEWAL_INTERVAL_MIN_MS, is_orderable, is_wildcard, pause, point_of, renew_at,
            stand_in_after,
        };
        pub use starling_acme::released::wildcard_over;
    }

    pub mod problems {}

    pub mod records {
        pub use starling_acme::records::{
            ACCOUNT, Record, RecordStore, StoredRecord, UPLOAD, UPLOADED, is_label, is_name,
        };
    }

    pub mod settings {
        pub use starling_acme::released::Settings;
        pub use starling_acme::settings::{Challenge, ExternalAccount};
    }

    pub mod uploads {
        pub use starling_acme::uploads::{UploadError, Uploads};
    }
}

pub mod admin {
    pub use starling_admin::admin::{
        ApiError, BindError, Certificates, CheckService, Checker, Cluster, ControlError, DnsTargets,
        Examination, ExaminationRequest, Examine, HostCertificate, KeyOf, Operation, Operations,
        REMOVE_TIMEOUT, RecordMetrics, ServiceKey, ServiceView, ServiceViews, without_rules,
    };
    pub use starling_admin::released::{
        Admin, AdminState, Control, InviteStatus, NewInvite, PeersReport, PurgesReport, Regions, RulesReport,
        ServiceStatus, Settings, StatusReport,
    };
    pub use starling_api::route_aliases::add_route_aliases;
    pub use starling_api::{
        audit::AuditReport,
        backup::{Backup, Restored, SavedRecord},
        certificates::{
            CertificateSet, CertificateSource, CertificateStatus, PendingCertificate, PendingState,
        },
        check::{CHECK_TIMEOUT, CheckReport, CheckResult, CheckState},
        dns::{ZoneStatus, ZonesReport},
        doctor::{DIAGNOSIS_TIMEOUT, Diagnosis, ExaminedNode, Finding, Severity},
        error::ErrorBody,
        functions::{FunctionChange, FunctionsReport},
        lists::{ListChange, ListEntries, ListsReport},
        mesh::{PeerState, PeerStatus, RingNode, RingReport},
        preview::{NodePreview, OriginLoad, PurgePreview},
        purge::PurgeBody,
        records::{RecordConflict, RecordKind, RecordsReport},
        regions::Recovery,
        routes::{BlackholeStatus, Blackholes, DrainBody, DrainState, DrainStatus, PopStatus, RoutesReport},
        services::{ApplyReport, ServiceDiff, ServiceHistory, ServiceSet, ServiceSource, StagedStatus},
        settings::{Departure, DepartureState, SettingChange, SettingStatus, SettingsChange, SettingsReport},
        status::{CacheStatus, MeshStatus, OriginStatus, PathStatus, RegionStatus, StoreStatus},
        tokens::{TokenChange, TokenStatus},
        waf::{WafChange, WafMatches, WafReport, WafSuggestions},
        warm::{WARM_PEER, WARM_TIMEOUT, WarmBody, WarmResult},
        why::WhyReport,
    };
    pub use starling_cli::released::TrialRequest;
    pub use starling_cluster::purges::{Applied, PurgeReceipt, PurgeRequest, Wait};
    pub use starling_inputs::urls::{TargetUrl, target_url};
    pub use starling_proto::text::span;
}

pub mod analytics {
    pub use starling_analytics::{
        Analytics, ContentFigures, Coverage, EARLIER_RELEASE, Error, Figures, Filter, Group, MissReason,
        Missing, Parts, Peers, RecentPurge, Timing, TimingGroup, TimingsReport, TopPlace, TopReport, TopUrl,
        TrafficReport, Window,
    };
}

pub mod anycast {
    pub use starling_anycast::{
        Capacity, Clients, DrainScope, Driver, Parts, Routes, Settings, Sidecar, Snapshot, Withdrawn,
        WithoutAddress,
    };

    pub mod bgp {
        pub use starling_anycast::bgp::{
            Bgp, BgpError, Family, Password, PeerSettings, PeerState, Phase, Settings,
        };

        pub mod bfd {
            pub use starling_anycast::bgp::bfd::{Path, Report, Settings, State, Watch};
        }
    }

    pub mod bird {
        pub use starling_anycast::bird::{BirdError, BirdState, Settings, render, run};
    }

    pub mod blackhole {
        pub use starling_anycast::blackhole::{BLACKHOLES_MAX, Blackhole, KIND, Settings};
    }

    pub mod dns {
        pub use starling_anycast::dns::{
            BindError, Candidate, Cdn, CdnChooser, Counters, Explanation, Family, Listeners, Locator, Names,
            NameserverSettings, RateSettings, Reason, RecordSettings, Server, Settings, SettingsError,
            TcpSettings, ZoneSettings,
        };

        pub mod fuzz {
            pub use starling_anycast::dns::fuzz::query;
        }

        pub mod metrics {
            pub use starling_anycast::dns::metrics::{Counters, Reason};
        }

        pub mod settings {
            pub use starling_anycast::dns::settings::{
                NameserverSettings, RateSettings, RecordSettings, Settings, TcpSettings, ZoneSettings,
            };
        }
    }

    pub mod driver {
        pub use starling_anycast::driver::{Clients, DrainScope, Driver, Mailbox, Parts, Routes, Snapshot};
    }

    pub mod exabgp {
        pub use starling_anycast::exabgp::{ExaBgpError, Settings, run};
    }

    pub mod rpki {
        pub use starling_anycast::rpki::{PrefixValidity, Report, Settings, Validity};

        pub mod pdu {
            pub use starling_anycast::rpki::pdu::fuzz;
        }
    }

    pub mod sidecar {
        pub use starling_anycast::sidecar::{NoAnswer, Settings, watch};
    }
}

pub mod app {
    pub use starling_app::app::Addresses;
    pub use starling_app::released::{Running, run, run_on};
}

pub mod audit {
    pub use starling_state::audit::{
        Audit, AuditEntry, AuditFilter, AuditKind, Author, AuthorKind, PendingEntry, USER_FIELD,
    };
}

pub mod bucket {
    pub use starling_bucket::{
        BLOCK_BYTES, BlockId, Bucket, BucketError, BucketSettings, Buckets, ByteStream, Changes, Condition,
        Content, Copies, FUNCTIONS_SUFFIX, File, HAND_OVER_TIMEOUT, Holder, Host, Inventory, Lookup,
        MESSAGE_BYTES_MAX, Manifest, ManifestFile, Member, PACKAGE_FILES_MAX, Package, Parts, Progress,
        RELEASE_FILES_MAX, RULE_FILES, Receipt, ReleaseInfo, Released, Settings, SiteRequest, SiteResponse,
        Summary, check_file_length, check_key, check_rules, content_type, is_asset,
    };
}

pub mod channels {
    pub use starling_base::channels::seen;
}

pub mod cli {
    pub use starling_app::config::flags::{KeyOptions, NodeOptions};
    pub use starling_cli::released::{
        AdmitOptions, ApplyOptions, AuditOptions, BackupOptions, BlackholeOptions, CertificatesCommand,
        CertificatesOptions, Cli, ClientOptions, ClusterCommand, Command, ConfigCommand, CreateOptions,
        DoctorOptions, DrainOptions, Expiry, FunctionsCommand, FunctionsOptions, ImportCommand, InitOptions,
        InviteOptions, InvitesCommand, InvitesOptions, JoinOptions, ListsCommand, ListsOptions, LogsOptions,
        MachineOptions, PeersCommand, PeersOptions, PlanCommand, PurgeOptions, PushOptions, ReceiptWait,
        ReceiptsOptions, RegionsCommand, RegionsOptions, RestoreOptions, RingOptions, RoutesOptions,
        RulesCommand, RulesOptions, RumOptions, ServicesCommand, ServicesOptions, SignOptions, StageOptions,
        StatsOptions, TokensCommand, TokensOptions, TopOptions, TrialOptions, UndrainOptions, WafOptions,
        WaitFor, WarmOptions, WatchOptions, WhyOptions, log_to_stderr, main, run,
    };
}

pub mod clock {
    pub use starling_base::clock::{Clock, ticks, unix_ms, unix_now};
}

pub mod config {
    pub use starling_app::config::{
        Announcer, ConfigError, Disk, Given, LogFormat, LogSettings, Override, PACKAGED_FILE, Place, Problem,
        SidecarSettings, Sources, check_settings, given, load_admin, load_sidecar, settable_keys,
        without_url_details,
    };
    pub use starling_app::released::{
        Config, Outline, load, load_outline, parse, parse_draft, parse_service,
    };
    pub use starling_proto::settings::formats::is_name;
    pub use starling_proto::settings::units::{parse_bytes, parse_duration};

    pub mod flags {
        pub use starling_app::config::flags::{KeyOptions, NodeOptions};
    }
}

pub mod doctor {
    pub use starling_app::doctor::obstacles;
    pub use starling_app::released::{Examiner, Needs, unreadable_files};
}

pub mod edge {
    pub use starling_base::handler::Scheme;
    pub use starling_cache::{MeshSettings, PeerBody};
    pub use starling_edge::released::{Accepted, EdgeParts, MeshParts, PeerAnswer, PeerReply, Peers, Wanted};
    pub use starling_edge::{
        AwaitsCertificate, Bans, CachedCopy, ChallengeAnswers, Counters, Edge, Finding, Inspection,
        OverloadSettings, PurgeGuard, PurgeObserver, describe_selector,
    };
    pub use starling_outcomes::advice::Advice;
    pub use starling_outcomes::cache_result::Outcome;
    pub use starling_outcomes::sampling::{Sample, Samples};
    pub use starling_outcomes::service_counters::{Increase, OTHERS, ServiceCounters};
    pub use starling_outcomes::staged_change::StagedChange;
    pub use starling_service::error_page::ErrorPage;
    pub use starling_service::released::{
        ForwardAuth, PRESETS, Route, Rule, Service, ServiceSettings, Services, Simulator, Staged,
    };
    pub use starling_service::routes::{Matcher, Pattern, Redirect};
    pub use starling_service::rules::{
        ALL, BasicAuth, Challenge, Comparison, Edit, Explanation, Limit, Protection, RuleReport, RuleTrace,
        Scope, Source,
    };
    pub use starling_service::service::ServicesError;
    pub use starling_service::settings::{BypassRule, CompressionSettings, FRAMING, Freshness, HeaderEdit};

    pub mod content {
        pub use starling_cache::coding::{Stream, decoded};
        pub use starling_outcomes::savings::{Feature, Saved};
        pub use starling_service::content::settings::{HtmlSettings, ImageSettings};

        pub mod dictionaries {
            pub use starling_service::content::dictionaries::VersionedPath;
        }

        pub mod recipe {
            pub use starling_service::content::recipe::RECIPE;
            pub use starling_service::released::original_target;
        }
    }

    pub mod function {
        pub use starling_edge::function::Refusal;
        pub use starling_edge::released::{Call, Function, Functions};
    }

    pub mod latency {
        pub use starling_outcomes::latency::{BUCKETS, bucket, lower_bound};
    }

    pub mod types {
        pub use starling_base::handler::{
            Begun, BodyError, BoxError, CDN_ID, CHALLENGES, ClientBody, ClientHead, ClientRequest,
            ClientResponse, ConnectionOptions, FieldSink, Handler, Interim, OnResponseEnd, PROXY_FIELDS,
            PlainGet, Request, RequestBody, Response, Resume, Scheme, Tunnel,
        };

        pub mod login {
            pub use starling_base::handler::login::{FIELD, Login, may_bind, needs_http1};
        }
    }
}

pub mod formats {
    pub use starling_rocksdb::formats::{TooNew, check, note, other_families, tables};
}

pub mod forward {
    pub use starling_forward::{Forwarder, KIND, Parts, Target};
}

pub mod front {
    pub use starling_base::listen::Drained;
    pub use starling_front::{
        BindError, CertificateError, CertificateSettings, CertificateValidity, Certificates, Change,
        Counters, Demand, Front, GracefulClose, Http3, Limits, Managed, Refusal, Settings, acceptor,
        check_certificate,
    };

    pub mod fuzz {
        pub use starling_front::fuzz::{chunks, proxy_header, request};
    }

    pub mod metrics {
        pub use starling_front::metrics::Counters;
    }

    pub mod refusal {
        pub use starling_front::refusal::Refusal;
    }

    pub mod settings {
        pub use starling_front::settings::{CertificateSettings, Http3, Limits, Settings};
    }

    pub mod tls {
        pub use starling_front::tls::{Demand, Managed, TlsError};

        pub mod certificates {
            pub use starling_front::tls::certificates::{CertificateError, Validity, check};
        }
    }
}

pub mod functions {
    pub use starling_functions::{
        AssetSettings, Changed, Deployment, Edit, Entry, FunctionError, Functions, IgnoredFiles, KeyList,
        Language, Namespace, NodeStatus, OnFailure, Options, Parts, Project, Settings, Status, Usage,
        VALUE_BYTES_MAX, Version, bucket_settings,
    };
}

pub mod gossip {
    pub use starling_cluster::gossip::{
        Channels, Gossip, GossipError, LinkUpdate, Local, Probe, ReadLocal, Settings, Task, VerifiedHello,
    };
}

pub mod identity {
    pub use starling_base::identity::{
        Identity, IdentityError, KEY_FILE, NodeSettings, hex, load_key, make_key, problem_of_ticket,
        read_key, replace_secret, warning_of_ticket, write_secret,
    };
}

pub mod invites {
    pub use starling_state::invites::{
        Invite, InviteError, InviteToken, Invites, Limit, SHARE_KEY, TokenError, USES_MAX, Uses,
    };
}

pub mod join {
    pub use starling_app::join::{
        ClusterKey, Fixed, KEY_FILE, Member, Membership, PUBLIC_FILE, Request, SECRET_FILE, ask,
        local_address,
    };

    pub mod config_file {
        pub use starling_app::join::config_file::{adopted, first, is_untouched};
    }
}

pub mod link {
    pub use starling_link::{
        Answered, Answering, AskError, AskErrorKind, Body, BodySender, Carrier, ControlPlane, Events, Gone,
        Greeting, ITSELF, Incoming, IncomingCall, JoinConnection, Link, LinkError, LinkMetrics, PathStats,
        Peer, PendingResponse, Report, Settings,
    };
}

pub mod listen {
    pub use starling_base::listen::{
        ConnectionLimiter, ConnectionLimits, ConnectionPermit, Drained, Full, QUIC_BYTES, Rate, RateLimiter,
        TLS_RECORD_BYTES, accept, client, enlarge_buffers, inherit, log_panic, quic, tcp, udp,
    };
}

pub mod lists {
    pub use starling_state::lists::{
        Entry, Feed, GeoSettings, GeoSource, ListSettings, Lists, Origin, Settings, without_query,
    };
}

pub mod mesh {
    pub use starling_app::mesh::{Mesh, MeshSettings, Parts, Prober, Unstarted, alone, identity};
}

pub mod metrics {
    pub use starling_base::metrics::{
        By, Collector, Counter, Descriptor, Histogram, Metrics, Process, Samples, Scrape, counters, expose,
        memory_limit, usage_percent,
    };

    pub mod kind {
        pub use starling_base::metrics::kind::{counter, gauge, histogram};
    }
}

pub mod origin {
    pub use starling_base::handler::{BoxError, Interim, RequestBody, Tunnel};
    pub use starling_origin::released::{PoolSettings, S3Credentials};
    pub use starling_origin::{
        BadResponse, FetchError, FetchErrorKind, HealthSettings, OriginHealth, OriginSettings, Pool,
        PoolError, Request, Response, ResponseBody, Sni, Usage, UsageMeter,
    };

    pub mod forwarding {
        pub use starling_origin::forwarding::{
            METHOD_OVERRIDES, Vias, is_untrusted, overrides_method, reads_as, spelled,
        };
    }

    pub mod parsed {
        pub use starling_origin::parsed::{Request, Response};
    }
}

pub mod output {
    pub use starling_base::output::{
        causes, complain, is_heard, is_output_lost, low_port, print_line, say, try_print_line,
    };
}

pub mod pem {
    pub use starling_base::pem::{PemError, certificates, certificates_in, key, key_in, roots};
}

pub mod prefetch {
    pub use starling_prefetch::{MeshParts, Parts, Prefetcher, Settings};
}

pub mod purges {
    pub use starling_cluster::purges::{
        AckTracker, Applied, ForwardState, Forwarded, Leases, Parts, PurgeReceipt, PurgeRequest, Purger,
        Purges, Replication, Replicator, Wait,
    };
}

pub mod records {
    pub use starling_base::records::released::Retries;
    pub use starling_base::records::{Commit, CommitError, Follower, Records};
}

pub mod region {
    pub use starling_cluster::region::{
        Group, GroupStatus, HAND_OVER_TIMEOUT, Log, OpenError, Parts, RESIGN_TIMEOUT, Settings,
    };
}

pub mod relay {
    pub use starling_relay::{Parts, Relays, Settings};
}

pub mod roster {
    pub use starling_cluster::roster::{
        CommandError, Parts, Problem, RegionReport, RegionState, RosterManager,
    };
}

pub mod routing {
    pub use starling_app::released::fixed;
    pub use starling_app::routing::{
        Announcers, Deps, Reloader, RoutesReporter, Routing, Zones, set_draining,
    };
}

pub mod secret {
    pub use starling_base::secret::{ClusterSecret, SecretError};
}

pub mod services {
    pub use starling_state::released::{begin, service_change};
    pub use starling_state::services::{
        CheckService, Edit, Editor, FileServices, Reconciler, ServiceSource, ServiceView, ServiceViews,
        Setter,
    };

    pub mod diff {
        pub use starling_state::services::diff::unified;
    }

    pub mod history {
        pub use starling_state::services::history::{
            Cause, VERSION, Version, VersionAction, change_id, of, record,
        };
    }

    pub mod limits {
        pub use starling_state::released::warnings;
        pub use starling_state::services::limits::{diagnosis, forget_deletions};
    }

    pub mod outcomes {
        pub use starling_state::services::outcomes::Outcomes;
    }

    pub mod staging {
        pub use starling_state::services::staging::{STAGED, StagedMetrics, StagedRecord, StagedState};
    }
}

pub mod steering {
    pub use starling_steering::{
        CdnSettings, Driver, Role, ScopeReport, ServiceReport, Settings, Share, Steering, SteeringReport,
    };
}

pub mod store {
    pub use starling_proto::codec::CodecError;
    pub use starling_store::{
        Body, BodyReader, BodyWriter, CachedHead, DiskSettings, DiskStatus, IndexError, InspectError,
        NewObject, Object, OpenError, Packed, ReadError, Settings, ShareSettings, Stats, Store, StoreError,
        StoredCopy, Survey, Surveyed, Variants, VolumeSettings, VolumeSize, WriteError,
    };

    pub mod eviction {
        pub use starling_store::eviction::{BoundedCache, Cached, Displaced, Rules};
    }
}

pub mod telemetry {
    pub use starling_telemetry::{
        Endpoint, Filter, Follow, FollowError, Following, Format, NodeLabels, Parts, Peers, PostError,
        Settings, SinkSettings, Telemetry, TracingSettings,
    };

    pub mod alerts {
        pub use starling_telemetry::alerts::{
            AlertReport, Observation, Observe, OriginId, OriginState, Settings, Thresholds, Traffic,
        };
    }

    pub mod recent {
        pub use starling_telemetry::recent::{Found, LIMIT_MAX, Ranking, Recent, Search, UrlFigures};
    }
}

pub mod text {
    pub use starling_base::text::{decode, lossy, printable, read, read_configured, read_or_input, size};
}

pub mod tokens {
    pub use starling_base::tokens::released::{IssuedTokens, Scope, Token, Tokens};
    pub use starling_base::tokens::{IssueError, PREFIX, Refusal, TokenSecret, bearer};
}

pub mod tracer {
    pub use starling_base::tracer::{Sampling, Span, SpanContext, Tracer};
}

pub mod trust {
    pub use starling_base::trust::Trust;
}
