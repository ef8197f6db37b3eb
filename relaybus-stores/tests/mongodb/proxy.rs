//! A proxy between a store and the primary. It records each command and injects faults on request, either in transit or
//! through the server's fail point.

use std::io::Result;
use std::sync::{Arc, Mutex};

use mongodb::Database;
use mongodb::bson::{Document, RawDocument, doc};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The offset of the command in a message. The header, the flags and the first section's kind come before it.
const BODY: usize = 21;
pub const WRITE_CONFLICT: i32 = 112;

#[derive(Clone, Debug)]
pub enum Fault {
    /// Sets the `failCommand` fail point with this data. A server has only one, so the test needs its own server.
    Point(Document),
    /// The command runs, but its connection closes before the response arrives.
    LostAnswer,
    /// The command runs, and the answer says that no majority has confirmed it in time.
    Unconfirmed,
    /// The client gets this error code, and the proxy holds the command until [`Proxy::deliver`].
    Held(i32),
    /// The command runs, and runs again after the next command on its connection.
    Twice,
    /// The command runs, and its cursor returns no documents.
    Emptied,
}

/// A command, and how many documents it has written.
#[derive(Debug)]
pub struct Sent {
    pub name: String,
    pub written: i32,
    /// Whether the command reads the store's metadata. A bus does that in the background, so the count depends on
    /// timing.
    pub reads_meta: bool,
}

type Rule = Box<dyn FnMut(&str, &RawDocument) -> Option<Fault> + Send>;

struct Shared {
    server: String,
    admin: Database,
    rule: Mutex<Rule>,
    sent: Mutex<Vec<Sent>>,
    held: Mutex<Vec<(TcpStream, Vec<u8>)>>,
}

/// A running proxy, which stops with the test's runtime.
#[derive(Clone)]
pub struct Proxy {
    pub address: String,
    shared: Arc<Shared>,
}

impl Proxy {
    pub async fn start(server: String, admin: Database) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let rule = Mutex::new(Box::new(|_: &str, _: &RawDocument| None) as Rule);
        let proxy = Self {
            address: listener.local_addr().unwrap().to_string(),
            shared: Arc::new(Shared {
                server,
                admin,
                rule,
                sent: Mutex::default(),
                held: Mutex::default(),
            }),
        };
        let serving = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(client));
            }
        });
        proxy
    }

    /// From now on `rule` says what happens to each command.
    pub fn harm(&self, rule: impl FnMut(&str, &RawDocument) -> Option<Fault> + Send + 'static) {
        *self.shared.rule.lock().unwrap() = Box::new(rule);
    }

    /// Injects `fault` into the next command with this name.
    pub fn harm_next(&self, command: &'static str, fault: Fault) {
        let mut fault = Some(fault);
        self.harm(move |name, _| fault.take_if(|_| name == command));
    }

    pub fn heal(&self) {
        self.harm(|_, _| None);
    }

    /// Returns the commands that were sent since the last call.
    pub fn take(&self) -> Vec<Sent> {
        std::mem::take(&mut self.shared.sent.lock().unwrap())
    }

    /// Like `take`, but returns only the commands' names.
    pub fn names(&self) -> Vec<String> {
        self.take().into_iter().map(|sent| sent.name).collect()
    }

    /// Sends the held commands to the server.
    pub async fn deliver(&self) {
        let held = std::mem::take(&mut *self.shared.held.lock().unwrap());
        for (mut server, question) in held {
            exchange(&mut server, &question).await.unwrap();
        }
    }

    async fn serve(self, mut client: TcpStream) -> Result<()> {
        let mut server = TcpStream::connect(&self.shared.server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut again: Option<Vec<u8>> = None;
        loop {
            let mut question = read(&mut client).await?;
            // Clear the `exhaustAllowed` flag, so that each request gets one response. The driver's monitor would
            // request a stream.
            question[18] = 0;
            let name = body(&question)
                .iter()
                .next()
                .unwrap()
                .unwrap()
                .0
                .to_string();
            if [
                "hello",
                "isMaster",
                "saslStart",
                "saslContinue",
                "endSessions",
            ]
            .contains(&&*name)
            {
                client
                    .write_all(&exchange(&mut server, &question).await?)
                    .await?;
                continue;
            }
            let fault = self.shared.rule.lock().unwrap()(&name, body(&question));
            self.shared.sent.lock().unwrap().push(Sent {
                name: name.clone(),
                written: 0,
                reads_meta: reads_meta(body(&question)),
            });
            let armed = match &fault {
                Some(Fault::Point(data)) => Some(self.arm(&name, data.clone()).await),
                _ => None,
            };
            if let Some(Fault::Held(code)) = fault {
                let mut error = doc! { "ok": 0, "code": code, "errmsg": "held" };
                if code == WRITE_CONFLICT {
                    error.insert("errorLabels", vec!["TransientTransactionError"]);
                }
                let answer = reply(&question, &error);
                let later = TcpStream::connect(&self.shared.server).await?;
                self.shared.held.lock().unwrap().push((later, question));
                client.write_all(&answer).await?;
                continue;
            }
            let mut answer = exchange(&mut server, &question).await?;
            drop(armed);
            self.note_written(body(&answer));
            if let Some(earlier) = again.take().filter(|_| !is_in_transaction(body(&question))) {
                exchange(&mut server, &earlier).await?;
            }
            match fault {
                Some(Fault::LostAnswer) => return Ok(()),
                Some(Fault::Unconfirmed) => {
                    let mut told = Document::try_from(body(&answer)).unwrap();
                    told.extend(unconfirmed());
                    answer = reply(&question, &told);
                }
                Some(Fault::Emptied) => {
                    let mut told = Document::try_from(body(&answer)).unwrap();
                    let cursor: &mut Document = told.get_document_mut("cursor").unwrap();
                    cursor.insert("firstBatch", Vec::<Document>::new());
                    answer = reply(&question, &told);
                }
                Some(Fault::Twice) => again = Some(question),
                _ => {}
            }
            client.write_all(&answer).await?;
        }
    }

    fn note_written(&self, answer: &RawDocument) {
        let counted = answer.get_document("lastErrorObject").unwrap_or(answer);
        if let Some(last) = self.shared.sent.lock().unwrap().last_mut() {
            last.written += counted.get_i32("n").unwrap_or(0);
        }
    }

    /// Sets the fail point for this command. No other command can use the fail point until the guard is dropped.
    async fn arm(&self, command: &str, mut data: Document) -> tokio::sync::MutexGuard<'static, ()> {
        static POINT: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let guard = POINT.lock().await;
        data.extend(doc! { "failCommands": [command], "appName": &self.address });
        let point =
            doc! { "configureFailPoint": "failCommand", "mode": { "times": 1 }, "data": data };
        self.shared.admin.run_command(point).await.unwrap();
        guard
    }
}

pub fn unconfirmed() -> Document {
    doc! { "writeConcernError": { "code": 64, "errmsg": "no majority in time", "errInfo": { "wtimeout": true } } }
}

pub fn reads_meta(command: &RawDocument) -> bool {
    command
        .get_str("find")
        .is_ok_and(|name| name == "relaybus_meta")
}

pub fn is_in_transaction(command: &RawDocument) -> bool {
    command.get_bool("autocommit").is_ok()
}

fn body(message: &[u8]) -> &RawDocument {
    let length = u32::from_le_bytes(message[BODY..BODY + 4].try_into().unwrap());
    RawDocument::from_bytes(&message[BODY..BODY + length as usize]).unwrap()
}

fn reply(question: &[u8], document: &Document) -> Vec<u8> {
    let mut answer: Vec<u8> = Vec::new();
    document.to_writer(&mut answer).unwrap();
    let length = u32::try_from(BODY + answer.len()).unwrap().to_le_bytes();
    [
        &length[..],
        &[0; 4],
        &question[4..8],
        &question[12..16],
        &[0; 5],
        &answer,
    ]
    .concat()
}

async fn exchange(server: &mut TcpStream, question: &[u8]) -> Result<Vec<u8>> {
    server.write_all(question).await?;
    read(server).await
}

async fn read(from: &mut TcpStream) -> Result<Vec<u8>> {
    let length = from.read_u32_le().await?;
    let mut message = vec![0; length as usize];
    message[..4].copy_from_slice(&length.to_le_bytes());
    from.read_exact(&mut message[4..]).await?;
    Ok(message)
}
