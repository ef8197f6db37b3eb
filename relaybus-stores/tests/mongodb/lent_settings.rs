//! Compares the client and the sessions that the store lends to application code with the driver's own for the same URL.
//!
//! Each difference must be listed here and in the module documentation of `src/mongodb/mod.rs`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use mongodb::bson::{Bson, Document, doc};
use mongodb::event::EventHandler;
use mongodb::event::command::CommandEvent;
use mongodb::options::{ClientOptions, ReadConcern, TransactionOptions, WriteConcern};
use mongodb::{Client, ClientSession, Collection};
use relaybus::store::EventStore;
use relaybus::{BoxError, Event, State, consumer, handlers};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::kit::{Place, unsubscribed, url};

/// Names of settings, each with the value that the store gives it.
type Intended = &'static [(&'static str, &'static str)];
type Settings = BTreeMap<String, String>;

/// The placeholder for a setting that is missing on one side of a comparison.
const UNSET: &str = "unset";

/// The driver's default of 10 connections is too few: the change stream holds one, and so does each write until it is
/// replicated.
const POOL: Intended = &[("max_pool_size", "Some(100)")];
/// A transaction reads one state of the database, on every shard.
const SNAPSHOT: Intended = &[("readConcern.level", "\"snapshot\"")];
/// Transactions cannot read from a secondary.
const PRIMARY: Intended = &[("readPreference", "Some(ReadPreference(Primary))")];
/// A failover must not undo a commit. The store replaces the whole write concern.
const MAJORITY: Intended = &[
    ("writeConcern.w", "\"majority\""),
    ("writeConcern.j", UNSET),
    ("writeConcern.wtimeout", UNSET),
];
/// The server enforces the bus's `transaction_timeout` on the commit.
const BUS_TIMEOUT: Intended = &[("maxTimeMS", "25000")];
/// The server enforces a handler's timeout on the commit.
const HANDLER_TIMEOUT: Intended = &[("maxTimeMS", "20000")];
/// A reused driver session adds this setting for causal consistency. Handlers reuse driver sessions so that a takeover
/// can find and abort their transactions.
const REUSED: Intended = &[("readConcern.afterClusterTime", "a timestamp")];

const PARAMETERS: &str = "appName=shop&retryReads=false&retryWrites=false&connectTimeoutMS=21000\
    &serverSelectionTimeoutMS=22000&heartbeatFrequencyMS=9000&maxIdleTimeMS=23000&minPoolSize=1&maxConnecting=3\
    &readConcernLevel=majority&readPreference=primaryPreferred&w=1&journal=true&wtimeoutMS=24000";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("lent.asked.v1")]
struct Asked {}

#[consumer(Asked, id = "limited", transactional, timeout = "20s")]
async fn limited(
    _: &Asked,
    session: &mut ClientSession,
    monitor: State<Monitor>,
) -> mongodb::error::Result<()> {
    monitor.write(session).await
}

/// Records the settings of one transaction at a time, from its session and from the commands that its client sends.
struct Monitor {
    collection: Collection<Document>,
    commands: Arc<Mutex<Vec<Document>>>,
    session: Mutex<(Document, Settings)>,
}

impl Monitor {
    async fn connect(url: &str, place: &Place) -> Self {
        let mut options = ClientOptions::parse(url).await.unwrap();
        let commands: Arc<Mutex<Vec<Document>>> = Arc::default();
        let sent = Arc::clone(&commands);
        options.command_event_handler = Some(EventHandler::callback(move |event: CommandEvent| {
            if let CommandEvent::Started(started) = event {
                sent.lock().unwrap().push(started.command);
            }
        }));
        let database = Client::with_options(options).unwrap().database(&place.name);
        database.create_collection("orders").await.unwrap();
        Self {
            collection: database.collection("orders"),
            commands,
            session: Mutex::default(),
        }
    }

    /// Sends the first command of the session's transaction.
    async fn write(&self, session: &mut ClientSession) -> mongodb::error::Result<()> {
        let options: String = fields(session, "ClientSession").remove("options").unwrap();
        let mut settings = Settings::from([("session options".to_owned(), options)]);
        // Get the read preference from the session, because the driver omits `primary` from commands.
        let preference = fields(session, "TransactionOptions").remove("selection_criteria");
        settings.extend(preference.map(|value| ("readPreference".to_owned(), value)));
        *self.session.lock().unwrap() = (session.id().clone(), settings);
        self.commands.lock().unwrap().clear();
        let insert = self.collection.insert_one(doc! {});
        insert.session(session).await.map(drop)
    }

    /// The settings of the transaction that last called `write`, which must have committed.
    fn settings(&self) -> Settings {
        let (id, mut settings) = std::mem::take(&mut *self.session.lock().unwrap());
        let commands = self.commands.lock().unwrap();
        for name in ["insert", "commitTransaction"] {
            let command = commands.iter().find(|command| {
                command.contains_key(name) && command.get_document("lsid").ok() == Some(&id)
            });
            flatten("", command.expect(name), &mut settings);
        }
        settings
    }
}

/// Adds the fields of a command, except for those that identify its transaction or its data.
fn flatten(prefix: &str, command: &Document, settings: &mut Settings) {
    for (name, value) in command {
        let path: String = format!("{prefix}{name}");
        match (name.as_str(), value) {
            ("lsid" | "txnNumber" | "$clusterTime" | "recoveryToken" | "documents", _) => {}
            (_, Bson::Document(inner)) => flatten(&format!("{path}."), inner, settings),
            (_, Bson::Timestamp(_)) => drop(settings.insert(path, "a timestamp".to_owned())),
            _ => drop(settings.insert(path, value.to_string())),
        }
    }
}

/// Parses the fields of the struct `name` from `Debug` output, because the driver has no getters for most options.
fn fields(value: &impl Debug, name: &str) -> Settings {
    let text: String = format!("{value:?}");
    let mut fields = Settings::new();
    let Some((_, body)) = text.split_once(&format!("{name} {{")) else {
        return fields;
    };
    let (mut depth, mut start): (i32, usize) = (0, 0);
    for (index, character) in body.char_indices() {
        depth += i32::from("([{".contains(character)) - i32::from(")]}".contains(character));
        if depth < 0 || depth == 0 && character == ',' {
            // The `..` that stands for hidden fields has no value.
            if let Some((field, value)) = body[start..index].trim().split_once(": ") {
                fields.insert(field.to_owned(), value.to_owned());
            }
            start = index + 1;
        }
        if depth < 0 {
            break;
        }
    }
    fields
}

#[track_caller]
fn assert_differences(defaults: &Settings, lent: &Settings, intended: &[Intended]) {
    let mut expected: Settings = defaults.clone();
    for (name, value) in intended.concat() {
        expected.insert(name.to_owned(), value.to_owned());
    }
    expected.retain(|_, value| value != UNSET);
    assert_eq!(*lent, expected);
}

fn url_with(parameters: &str) -> String {
    let separator: char = if url().contains('?') { '&' } else { '?' };
    format!("{}{separator}{parameters}", url())
}

/// Checks the settings in `bus.transaction`, and in a handler on a new and on a reused driver session. `intended` lists
/// how `bus.transaction` may differ from the driver's defaults.
async fn check_transactions(url: &str, options: MongoOptions, intended: [Intended; 2]) {
    let place = Place::new();
    let monitor = Arc::new(Monitor::connect(url, &place).await);
    let client: Client = monitor.collection.client().clone();
    let mut session: ClientSession = client.start_session().await.unwrap();
    session.start_transaction().await.unwrap();
    monitor.write(&mut session).await.unwrap();
    session.commit_transaction().await.unwrap();
    let defaults: Settings = monitor.settings();

    let store: MongoStore = options.database(&place.name).with_client(client).unwrap();
    store.complete_setup().await.unwrap();
    let bus = unsubscribed(store)
        .transaction_timeout("25s")
        .provide_shared(Arc::clone(&monitor))
        .handlers(handlers![limited])
        .build()
        .unwrap();
    let [reads, writes] = intended;
    for reuse in [&[], REUSED] {
        bus.transaction(async |tx| -> Result<(), BoxError> {
            monitor.write(tx).await?;
            bus.publish(tx, Asked {}).await?;
            Ok(())
        })
        .await
        .unwrap();
        let intended = [reads, PRIMARY, writes, BUS_TIMEOUT];
        assert_differences(&defaults, &monitor.settings(), &intended);
        assert_eq!(bus.drain().await.unwrap(), 1);
        let intended = [reads, PRIMARY, MAJORITY, HANDLER_TIMEOUT, reuse];
        assert_differences(&defaults, &monitor.settings(), &intended);
    }
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn transaction_settings_differ_from_the_drivers_defaults_only_as_documented() {
    for url in [url(), &url_with(PARAMETERS)] {
        check_transactions(url, MongoOptions::new(), [SNAPSHOT, MAJORITY]).await;
    }
}

#[tokio::test]
async fn custom_transaction_options_apply_but_handlers_keep_the_majority_write_concern() {
    let mut concern: WriteConcern = WriteConcern::nodes(1);
    concern.journal = Some(true);
    let options = TransactionOptions::builder()
        .read_concern(ReadConcern::local())
        .write_concern(concern);
    let options: MongoOptions = MongoOptions::new().transaction_options(options.build());
    let intended: [Intended; 2] = [
        &[("readConcern.level", "\"local\"")],
        &[("writeConcern.w", "1"), ("writeConcern.j", "true")],
    ];
    check_transactions(url(), options, intended).await;
}

/// The driver does not reveal a client's other options, so a unit test of the store compares those.
#[tokio::test]
async fn the_lent_database_has_the_concerns_and_the_read_preference_of_its_url() {
    for url in [url().to_owned(), url_with(PARAMETERS)] {
        let default: Client = Client::with_uri_str(&url).await.unwrap();
        let store = MongoOptions::new().database("shop").connect(&url).await;
        let store: MongoStore = store.unwrap();
        let [lent, default] = [store.db(), &default.database("shop")].map(|db| {
            let options = (
                db.read_concern(),
                db.write_concern(),
                db.selection_criteria(),
            );
            format!("{options:?}")
        });
        assert_eq!(lent, default);
        store.parts().backend.close().await.unwrap();
    }
}

#[test]
fn the_rustdoc_lists_every_setting_that_the_store_overrides() {
    let page: &str = include_str!("../../src/mongodb/mod.rs");
    let (_, section) = page.split_once("//! # Session settings").unwrap();
    let section: &str = section.split("\n//! #").next().unwrap();
    let all = [POOL, SNAPSHOT, PRIMARY, MAJORITY, BUS_TIMEOUT, REUSED];
    for (path, _) in all.concat() {
        let name: &str = path.rsplit('.').next().unwrap();
        assert!(section.contains(&format!("`{name}`")), "{name}");
    }
}
