//! A `Security` from public items only, which signs but does not encrypt. It conforms, and the suite finds each of its optional
//! faults.

use netkernel::{
    BoxFuture, Channel, Connection, HandshakeError, MemoryNetwork, Open, RecordError, Seal, Security, host,
    testing,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

use crate::conformance::{fails_with, kernel};

#[tokio::test(start_paused = true)]
async fn an_own_security_conforms_and_secures_a_kernel() {
    conforms(None).await;
    let network = MemoryNetwork::new();
    let signed = Signed { key: [1; 32], fault: None };
    let (a, _) = kernel("a", network.host("a"), signed, "a:0".parse().unwrap()).await;
    let (b, at_b) = kernel("b", network.host("b"), signed, "b:0".parse().unwrap()).await;
    testing::net(&a, &b, &at_b).await;
}

#[tokio::test(start_paused = true)]
async fn a_security_with_one_fault_is_found() {
    for (fault, expected) in [
        (Fault::NeverFlushes, "a handshake flushes its messages"),
        (Fault::ReadsAhead, "no byte after the handshake is lost"),
        (Fault::ReadsOnce, "the acceptor gets a channel"),
        (Fault::NeverReports, "reported once"),
        (Fault::TrustsStrangers, "other credentials"),
        (Fault::AcceptsReplays, "repeated was accepted"),
        (Fault::ReusesKeys, "of another channel was accepted"),
    ] {
        fails_with(expected, conforms(Some(fault))).await;
    }
}

async fn conforms(fault: Option<Fault>) {
    testing::security(&Signed { key: [1; 32], fault }, Some(&Signed { key: [2; 32], fault })).await;
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    NeverFlushes,
    ReadsAhead,
    ReadsOnce,
    NeverReports,
    TrustsStrangers,
    AcceptsReplays,
    ReusesKeys,
}

#[derive(Debug, Clone, Copy)]
struct Signed {
    key: Tag,
    fault: Option<Fault>,
}

type Tag = [u8; 32];
type Handshake<'a> = BoxFuture<'a, Result<(Channel, Vec<u8>), HandshakeError>>;

impl Security for Signed {
    fn client(&self, mut connection: Connection, hello: Vec<u8>) -> Handshake<'_> {
        Box::pin(async move {
            let ours = self.send(&mut connection, &hello).await?;
            let (theirs, welcome) = self.receive(&mut connection).await?;
            Ok((self.channel(connection, &ours, &theirs), welcome))
        })
    }

    fn server<'a>(
        &'a self,
        mut connection: Connection,
        welcome: Vec<u8>,
        authentic: &'a (dyn Fn() + Send + Sync),
    ) -> Handshake<'a> {
        Box::pin(async move {
            let (theirs, hello) = self.receive(&mut connection).await?;
            if self.fault != Some(Fault::NeverReports) {
                authentic();
            }
            let ours = self.send(&mut connection, &welcome).await?;
            Ok((self.channel(connection, &ours, &theirs), hello))
        })
    }
}

impl Signed {
    fn sign(&self, parts: &[&[u8]]) -> Tag {
        blake3::keyed_hash(&self.key, &parts.concat()).into()
    }

    async fn send(&self, connection: &mut Connection, message: &[u8]) -> Result<Tag, HandshakeError> {
        let nonce = if self.fault == Some(Fault::ReusesKeys) { 0 } else { host::random() }.to_be_bytes();
        let tag = self.sign(&[&nonce, message]);
        let length = u16::try_from(message.len()).unwrap().to_be_bytes();
        connection.write.write_all(&[&nonce[..], &length, message, &tag].concat()).await?;
        if self.fault != Some(Fault::NeverFlushes) {
            connection.write.flush().await?;
        }
        Ok(tag)
    }

    async fn receive(&self, connection: &mut Connection) -> Result<(Tag, Vec<u8>), HandshakeError> {
        let read = &mut connection.read;
        let nonce = read.read_u64().await?.to_be_bytes();
        let mut message = vec![0; read.read_u16().await?.into()];
        read.read_exact(&mut message).await?;
        let mut tag = Tag::default();
        let _bytes = match self.fault {
            Some(Fault::ReadsAhead) => BufReader::new(read).read_exact(&mut tag).await?,
            Some(Fault::ReadsOnce) => read.read(&mut tag).await?,
            _ => read.read_exact(&mut tag).await?,
        };
        if tag != self.sign(&[&nonce, &message]) && self.fault != Some(Fault::TrustsStrangers) {
            return Err(HandshakeError::Authentication);
        }
        Ok((tag, message))
    }

    fn channel(&self, connection: Connection, ours: &Tag, theirs: &Tag) -> Channel {
        let direction = |from: &Tag, to: &Tag| {
            Box::new(Direction { signer: Self { key: self.sign(&[from, to]), ..*self }, records: 0 })
        };
        Channel::new(connection, direction(ours, theirs), direction(theirs, ours))
    }
}

struct Direction {
    signer: Signed,
    records: u64,
}

impl Direction {
    fn next_tag(&mut self, header: [u8; 2], plain: &[u8]) -> Tag {
        if self.signer.fault != Some(Fault::AcceptsReplays) {
            self.records += 1;
        }
        self.signer.sign(&[&self.records.to_be_bytes(), &header, plain])
    }
}

impl Seal for Direction {
    fn overhead_bytes(&self) -> usize {
        size_of::<Tag>()
    }

    fn seal(&mut self, header: [u8; 2], record: &mut Vec<u8>, start: usize) -> Result<(), RecordError> {
        let tag = self.next_tag(header, &record[start..]);
        record.extend(tag);
        Ok(())
    }
}

impl Open for Direction {
    fn overhead_bytes(&self) -> usize {
        size_of::<Tag>()
    }

    fn open(&mut self, header: [u8; 2], record: &mut [u8]) -> Result<usize, RecordError> {
        let (plain, tag): (_, &Tag) = record.split_last_chunk().ok_or(RecordError)?;
        if *tag == self.next_tag(header, plain) { Ok(plain.len()) } else { Err(RecordError) }
    }
}
