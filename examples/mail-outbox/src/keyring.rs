//! Seals job data with XChaCha20-Poly1305, under keys that can be rotated.
//!
//! A sealed payload is `<key id>:<base64 of the nonce and the ciphertext>`. The event's id and type are authenticated,
//! so a payload that was copied to another job does not open.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use relaybus::Envelope;
use relaybus::admin::words::printable;
use relaybus::seal::Sealer;

use crate::Result;

const NONCE_BYTES: usize = 24;
const MAX_ID_BYTES: usize = 16;

/// The encryption keys. The first key encrypts, and any key can decrypt. Without keys, data is stored in
/// plain text.
#[derive(Default)]
pub struct Keyring(Vec<(String, XChaCha20Poly1305)>);

impl Keyring {
    /// Parses a comma-separated list of `<key id>:<32 bytes in base64>`.
    ///
    /// # Errors
    /// Fails if a key is malformed or an id is repeated. The message does not quote the list.
    pub fn parse(list: &str) -> Result<Self> {
        let mut keyring = Self::default();
        for (item, number) in list.split(',').zip(1_usize..) {
            let (id, cipher) = parse_key(item.trim()).ok_or_else(|| {
                format!(
                    "sealing key number {number} is malformed: write `<id>:<key>`, with an id of up to {MAX_ID_BYTES} \
                     letters, digits and `-`, and a key from `openssl rand -base64 32`"
                )
            })?;
            if keyring.cipher(id).is_some() {
                return Err(format!(
                    "sealing key number {number} repeats an earlier id: give each key its own id"
                )
                .into());
            }
            keyring.0.push((id.to_owned(), cipher));
        }
        Ok(keyring)
    }

    fn cipher(&self, id: &str) -> Option<&XChaCha20Poly1305> {
        let (_, cipher) = self.0.iter().find(|(own, _)| own == id)?;
        Some(cipher)
    }
}

impl Sealer for Keyring {
    fn seal(&self, event: &Envelope) -> Result<Option<String>> {
        let Some((id, cipher)) = self.0.first() else {
            return Ok(None);
        };
        let mut nonce: [u8; NONCE_BYTES] = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce)
            .map_err(|error| format!("the system provides no random numbers: {error}"))?;
        let payload = Payload {
            msg: event.payload.as_str().as_bytes(),
            aad: &associated_data(event)?,
        };
        let ciphertext: Vec<u8> = cipher
            .encrypt(&XNonce::from(nonce), payload)
            .map_err(|_| "the job's data is too large to seal")?;
        let encoded: String = STANDARD.encode([&nonce[..], &ciphertext[..]].concat());
        Ok(Some(format!("{id}:{encoded}")))
    }

    fn open(&self, event: &Envelope, sealed: &str) -> Result<String> {
        const DAMAGED: &str = "the job's sealed data is damaged: enqueue the mail with a new key";
        let (id, encoded) = sealed.split_once(':').ok_or(DAMAGED)?;
        let shown: String = printable(id);
        let cipher: &XChaCha20Poly1305 = self.cipher(id).ok_or_else(|| {
            format!("the job was sealed with key `{shown}`, which this worker does not have: add it to `MAIL_SEAL_KEYS`")
        })?;
        let bytes: Vec<u8> = STANDARD.decode(encoded).map_err(|_| DAMAGED)?;
        let (nonce, ciphertext) = bytes.split_first_chunk::<NONCE_BYTES>().ok_or(DAMAGED)?;
        let payload = Payload {
            msg: ciphertext,
            aad: &associated_data(event)?,
        };
        let plain: Vec<u8> = cipher.decrypt(&XNonce::from(*nonce), payload).map_err(|_| {
            format!("key `{shown}` does not open the job's data: check that the key and the stored data have not changed")
        })?;
        Ok(String::from_utf8(plain)?)
    }
}

fn parse_key(item: &str) -> Option<(&str, XChaCha20Poly1305)> {
    let (id, key) = item.split_once(':')?;
    let is_name: bool = (1..=MAX_ID_BYTES).contains(&id.len())
        && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let cipher = XChaCha20Poly1305::new_from_slice(&STANDARD.decode(key).ok()?).ok()?;
    is_name.then_some((id, cipher))
}

fn associated_data(event: &Envelope) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&[event.id.as_str(), event.event_type.as_str()])
}
