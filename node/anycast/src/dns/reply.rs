//! Writes a reply.

use hickory_proto::{
    ProtoError,
    op::{Header, HeaderCounts, MessageType, Metadata, ResponseCode},
    rr::{Record, RecordType},
    serialize::binary::{BinEncodable, BinEncoder},
};

use super::query::{Head, QuestionSection};

/// Octets of an OPT record without options.
const OPT_BYTES: usize = 11;

/// A reply, before it is written.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) head: Head,
    pub(super) question: Option<QuestionSection>,
    pub(super) code: ResponseCode,
    pub(super) is_authoritative: bool,
    pub(super) is_truncated: bool,
    pub(super) answers: Vec<Record>,
    pub(super) authorities: Vec<Record>,
    /// May be left out for want of room (RFC 2181 section 9).
    pub(super) additionals: Vec<Record>,
    pub(super) edns: Option<ReplyEdns>,
}

/// The OPT record of a reply; there is one if and only if the query had one (RFC 6891 section 6.1.1).
#[derive(Clone, Debug, Default)]
pub(super) struct ReplyEdns {
    /// Our UDP payload size, in bytes.
    pub(super) udp_bytes_max: u16,
    pub(super) is_dnssec_ok: bool,
    pub(super) options: Vec<(u16, Vec<u8>)>,
}

impl Reply {
    pub(super) fn new(head: Head, question: Option<QuestionSection>, code: ResponseCode) -> Self {
        Self {
            head,
            question,
            code,
            is_authoritative: false,
            is_truncated: false,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
            edns: None,
        }
    }

    /// Writes the message to `out`, in at most `bytes_max`; if there is no room, without records and with TC set.
    /// Returns whether it says TC. On an error, what is in `out` is not a message.
    pub(super) fn write(&mut self, out: &mut Vec<u8>, bytes_max: usize) -> Result<bool, ProtoError> {
        match self.encode(out, bytes_max) {
            Err(ProtoError::NotAllRecordsWritten { .. }) => {}
            written => return written.map(|()| self.is_truncated),
        }
        self.is_truncated = true;
        self.answers.clear();
        self.authorities.clear();
        self.additionals.clear();
        self.encode(out, bytes_max).map(|()| true)
    }

    fn encode(&self, out: &mut Vec<u8>, bytes_max: usize) -> Result<(), ProtoError> {
        out.clear();
        let options: usize =
            self.edns.iter().flat_map(|edns| &edns.options).map(|(_, data)| 4 + data.len()).sum();
        let edns_bytes = if self.edns.is_some() { OPT_BYTES + options } else { 0 };
        let records_max = bytes_max.min(usize::from(u16::MAX)).saturating_sub(edns_bytes);
        let mut encoder = BinEncoder::new(out);
        encoder.set_max_size(records_max as u16);
        let place = encoder.place::<Header>()?;
        if let Some(question) = &self.question {
            question.name.emit(&mut encoder)?;
            question.kind.emit(&mut encoder)?;
            encoder.emit_u16(question.class)?;
        }
        encoder.emit_all(self.answers.iter())?;
        encoder.emit_all(self.authorities.iter())?;
        let additionals = match encoder.emit_all(self.additionals.iter()) {
            Err(ProtoError::NotAllRecordsWritten { count, .. }) => {
                encoder.trim();
                count
            }
            written => written?,
        };
        encoder.set_max_size(u16::MAX);
        if let Some(edns) = &self.edns {
            self.encode_edns(edns, options, &mut encoder)?;
        }
        // The counts fit, since a message has fewer records than octets.
        let counts = HeaderCounts {
            queries: u16::from(self.question.is_some()),
            answers: self.answers.len() as u16,
            authorities: self.authorities.len() as u16,
            additionals: additionals as u16 + u16::from(self.edns.is_some()),
        };
        place.replace(&mut encoder, Header { metadata: self.metadata(), counts })
    }

    fn encode_edns(
        &self,
        edns: &ReplyEdns,
        options_bytes: usize,
        encoder: &mut BinEncoder<'_>,
    ) -> Result<(), ProtoError> {
        encoder.emit_u8(0)?;
        RecordType::OPT.emit(encoder)?;
        encoder.emit_u16(edns.udp_bytes_max)?;
        encoder.emit_vec(&[self.code.high(), 0, u8::from(edns.is_dnssec_ok) << 7, 0])?;
        encoder.emit_u16(options_bytes as u16)?;
        for (code, data) in &edns.options {
            encoder.emit_u16(*code)?;
            encoder.emit_u16(data.len() as u16)?;
            encoder.emit_vec(data)?;
        }
        Ok(())
    }

    /// Only RD is echoed. CD is for resolvers (RFC 4035 section 3.1.6), and Z is 0.
    fn metadata(&self) -> Metadata {
        let mut metadata = Metadata::new(self.head.id, MessageType::Response, self.head.op_code);
        metadata.recursion_desired = self.head.is_recursion_desired;
        metadata.authoritative = self.is_authoritative;
        metadata.truncation = self.is_truncated;
        metadata.response_code = self.code;
        metadata
    }
}
