//! Encryption in the age format, with X25519 or post-quantum keys. No error quotes a key.

#![expect(deprecated, reason = "X25519 keys are the default of age-keygen")]

use std::fs::File;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};

use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, pq, x25519};
use holdfast_api::text;
use holdfast_runtime::exit::{ExitReason, Fatal};

/// The first bytes of an age file.
const MAGIC: &[u8] = b"age-encryption.org/";
/// The largest identity file. The comments of a post-quantum key take 2 KiB.
const IDENTITY_FILE_BYTES_MAX: u64 = 1 << 20;

/// The public keys to encrypt one backup to.
pub struct Recipients(Option<Encryptor>);

impl Recipients {
    /// Parses age public keys. Without any, the backup is not encrypted.
    ///
    /// # Errors
    /// [`Fatal`] with the position of the first invalid key.
    pub fn parse(keys: &[String]) -> Result<Self, Fatal> {
        if keys.is_empty() {
            return Ok(Self(None));
        }
        let parsed = (1..).zip(keys).map(|(number, key)| {
            let key = key.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
            let classic = key.parse().map(|key: x25519::Recipient| Box::new(key) as Box<dyn age::Recipient>);
            classic.or_else(|_| key.parse().map(|key: pq::Recipient| Box::new(key) as _)).map_err(|_| {
                let why = "is not an age public key (age1...); `age-keygen -y FILE` prints that of an identity file";
                Fatal::new(ExitReason::Usage, format!("recipient {number} {why}"))
            })
        });
        let parsed: Vec<Box<dyn age::Recipient>> = parsed.collect::<Result<_, _>>()?;
        let encryptor = Encryptor::with_recipients(parsed.iter().map(AsRef::as_ref)).map_err(|error| {
            Fatal::new(ExitReason::Usage, format!("cannot encrypt to these recipients: {error}"))
        })?;
        Ok(Self(Some(encryptor)))
    }
}

/// Turns the chunks of a backup into the bytes to store.
pub struct Encoder(Option<(StreamWriter<Outbox>, Receiver<Vec<u8>>)>);

/// Passes on the ciphertext, because a `StreamWriter` does not lend its output.
struct Outbox(Sender<Vec<u8>>);

impl Write for Outbox {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Encoder {
    /// Creates an encoder, which changes nothing if there are no recipients.
    pub fn new(recipients: Recipients) -> Self {
        Self(recipients.0.map(|encryptor| {
            let (sender, receiver) = channel();
            (encryptor.wrap_output(Outbox(sender)).expect("the receiver is alive"), receiver)
        }))
    }

    pub const fn encrypts(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the bytes to store for the next chunk, which may be none yet.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let Some((writer, receiver)) = &mut self.0 else { return chunk.to_vec() };
        writer.write_all(chunk).expect("the receiver is alive");
        receiver.try_iter().collect::<Vec<_>>().concat()
    }

    /// Returns the last bytes to store.
    pub fn finish(self) -> Vec<u8> {
        let Some((writer, receiver)) = self.0 else { return Vec::new() };
        writer.finish().expect("the receiver is alive");
        receiver.try_iter().collect::<Vec<_>>().concat()
    }
}

/// The private keys to decrypt a backup with.
pub struct Identities(Vec<Box<dyn age::Identity>>);

impl Identities {
    /// Reads identity files as `age-keygen` writes them, in any common text encoding.
    ///
    /// # Errors
    /// [`Fatal`] with the file and the line.
    pub fn read(files: &[PathBuf]) -> Result<Self, Fatal> {
        let mut identities = Vec::new();
        for path in files {
            let parsed = File::open(path).map_err(|error| error.to_string()).and_then(parse_identities);
            identities.extend(parsed.map_err(|why| {
                Fatal::new(ExitReason::Usage, format!("--identity-file {}: {why}", path.display()))
            })?);
        }
        Ok(Self(identities))
    }

    /// Returns the plaintext of a backup, which need not be encrypted.
    ///
    /// # Errors
    /// If `source` fails, no identity matches, or the header is damaged.
    pub fn decode<'a>(&self, mut source: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        let mut start = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        let is_encrypted = start == MAGIC;
        let whole = Cursor::new(start).chain(source);
        if !is_encrypted {
            return Ok(Box::new(whole));
        }
        if self.0.is_empty() {
            return Err(io::Error::other("the backup is encrypted; give its key with --identity-file"));
        }
        let opened = Decryptor::new_buffered(io::BufReader::new(whole))
            .and_then(|decryptor| decryptor.decrypt(self.0.iter().map(AsRef::as_ref)));
        match opened {
            Ok(plaintext) => Ok(Box::new(Plaintext(plaintext))),
            Err(DecryptError::Io(error)) => Err(explain(error)),
            Err(DecryptError::NoMatchingKeys) => {
                Err(io::Error::other("the backup is encrypted to another key than those in --identity-file"))
            }
            Err(error) => Err(io::Error::other(format!("the encryption header is damaged: {error}"))),
        }
    }
}

fn parse_identities(file: impl Read) -> Result<Vec<Box<dyn age::Identity>>, String> {
    let text = text::read(file, IDENTITY_FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let parsed = text::entries(&text).map(|(line, key)| {
        let classic = key.parse().map(|key: x25519::Identity| Box::new(key) as Box<dyn age::Identity>);
        classic.or_else(|_| key.parse().map(|key: pq::Identity| Box::new(key) as _)).map_err(|_| {
            format!(
                "line {line} is not an age private key (AGE-SECRET-KEY-...); SSH keys, plugins and \
                 passphrases are not supported"
            )
        })
    });
    let identities: Vec<_> = parsed.collect::<Result<_, _>>()?;
    if identities.is_empty() { Err("the file contains no key".to_owned()) } else { Ok(identities) }
}

/// A decrypting reader whose errors name the cause.
struct Plaintext<R>(R);

impl<R: Read> Read for Plaintext<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(explain)
    }
}

fn explain(error: io::Error) -> io::Error {
    if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) {
        return io::Error::other("the encrypted backup is damaged or truncated");
    }
    error
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;
    use crate::{Checksum, ChecksumReader};

    fn encrypt(public: String, plaintext: &[u8]) -> Vec<u8> {
        let mut encoder = Encoder::new(Recipients::parse(&[public]).unwrap());
        let mut stored: Vec<u8> = plaintext.chunks(50_000).flat_map(|chunk| encoder.push(chunk)).collect();
        stored.extend(encoder.finish());
        stored
    }

    fn decrypt(key_file: &[u8], stored: impl Read) -> io::Result<Vec<u8>> {
        let mut plaintext = Vec::new();
        Identities(parse_identities(key_file).unwrap()).decode(stored)?.read_to_end(&mut plaintext)?;
        Ok(plaintext)
    }

    /// age encrypts blocks of 64 KiB, and a backup may end exactly with one.
    #[test]
    fn truncation_and_a_wrong_checksum_are_detected_at_a_block_boundary() {
        let key = x25519::Identity::generate();
        let key_file = key.to_string().expose_secret().as_bytes().to_vec();
        let plaintext = vec![7; 2 << 16];
        let stored = encrypt(key.to_public().to_string(), &plaintext);
        let mut checksum = Checksum::default();
        checksum.update(&stored);
        let pinned = |sha256| decrypt(&key_file, ChecksumReader::new(&stored[..], Some(sha256)));
        assert_eq!(pinned(checksum.sha256()).unwrap(), plaintext);
        assert!(pinned("0".repeat(64)).unwrap_err().to_string().starts_with("its SHA-256 is"));
        let error = decrypt(&key_file, &stored[..stored.len() - (1 << 16) - 16]).unwrap_err();
        assert_eq!(error.to_string(), "the encrypted backup is damaged or truncated");
    }

    #[test]
    fn an_identity_file_from_windows_with_a_post_quantum_key_decrypts() {
        let old = x25519::Identity::generate().to_string();
        let key = pq::Identity::generate();
        let text = format!(
            "\u{feff}# old\r\n{}\r\n\r\n{}  \r\n",
            old.expose_secret(),
            key.to_string().expose_secret()
        );
        let key_file: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let stored = encrypt(format!("{}\r\n", key.to_public()), b"rows");
        assert_eq!(decrypt(&key_file, &stored[..]).unwrap(), b"rows");
    }

    #[test]
    fn errors_do_not_quote_a_private_key() {
        let key = x25519::Identity::generate().to_string().expose_secret().to_owned();
        let as_recipient = Recipients::parse(std::slice::from_ref(&key)).err().unwrap().reason;
        let mistyped = parse_identities(format!("# key\n{key}X").as_bytes()).err().unwrap();
        assert!(as_recipient.starts_with("recipient 1 is not") && mistyped.starts_with("line 2 is not"));
        assert!(!(as_recipient + &mistyped).contains(&key[20..]));
    }
}
