//! Reads a message as a query, or says how it is to be rejected.
//!
//! Of the records of a query only OPT is read; no other has its data parsed. A query that could be read in two ways
//! is rejected: more than one question, records in sections where a query has none, octets after the end.

use hickory_proto::{
    op::{Header, MessageType, OpCode, ResponseCode},
    rr::{Name, RecordType},
    serialize::binary::{BinDecodable, BinDecoder, DecodeError},
};

use super::edns::Edns;

const CLASS_IN: u16 = 1;
/// The CHAOS class, used for server identity queries (RFC 4892).
pub(super) const CLASS_CH: u16 = 3;
/// Additional records in a query: OPT, and a signature that we do not check.
const ADDITIONAL_MAX: u16 = 2;

/// The header fields that a reply echoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) id: u16,
    pub(super) op_code: OpCode,
    pub(super) is_recursion_desired: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QuestionSection {
    /// In the case that the client chose.
    pub(super) name: Name,
    pub(super) kind: RecordType,
    pub(super) class: u16,
}

/// A message with one question, or with none and a cookie; and what is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Query {
    pub(super) head: Head,
    /// None if it could not be read.
    pub(super) question: Option<QuestionSection>,
    pub(super) edns: Option<Edns>,
    /// `NoError` if the question can be looked up, or there is none and a cookie.
    pub(super) action: ResponseCode,
}

impl Query {
    /// Reads a message; none for what gets no reply at all: what has no header, and replies (two servers could
    /// answer each other for ever).
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        let mut decoder = BinDecoder::new(message);
        let header = Header::read(&mut decoder).ok()?;
        if header.message_type == MessageType::Response {
            return None;
        }
        let head =
            Head { id: header.id, op_code: header.op_code, is_recursion_desired: header.recursion_desired };
        let mut query = Self { head, question: None, edns: None, action: ResponseCode::NoError };
        query.action = match header.op_code {
            OpCode::Query => {
                query.read_sections(&header, &mut decoder).err().unwrap_or(ResponseCode::NoError)
            }
            _ => {
                // The body's format depends on the opcode (RFC 8906 section 3.1.4). Most resemble a query, so echo what
                // can be parsed, especially EDNS (RFC 6891 section 6.1.1).
                let _ = query.read_sections(&header, &mut decoder);
                ResponseCode::NotImp
            }
        };
        Some(query)
    }

    /// Whether it is for a cookie alone (RFC 7873 section 5.4).
    pub(super) fn is_for_cookie(&self) -> bool {
        self.action == ResponseCode::NoError && self.question.is_none()
    }

    fn read_sections(&mut self, header: &Header, decoder: &mut BinDecoder<'_>) -> Result<(), ResponseCode> {
        let counts = &header.counts;
        match counts.queries {
            0 => {}
            1 => self.question = Some(read_question(decoder).map_err(|_| ResponseCode::FormErr)?),
            // RFC 9619.
            _ => return Err(ResponseCode::FormErr),
        }
        let asked = self.question.as_ref().map(|question| (question.kind, question.class));
        // IXFR tells the version it has in the authority section (RFC 1995 section 3).
        let authorities_max = u16::from(asked.is_some_and(|(kind, _)| kind == RecordType::IXFR));
        if counts.answers > 0 || counts.authorities > authorities_max || counts.additionals > ADDITIONAL_MAX {
            return Err(ResponseCode::FormErr);
        }
        for _ in 0..counts.authorities {
            RawRecord::read(decoder).map_err(|_| ResponseCode::FormErr)?;
        }
        let mut options: Option<&[u8]> = None;
        for _ in 0..counts.additionals {
            let record = RawRecord::read(decoder).map_err(|_| ResponseCode::FormErr)?;
            if record.kind != u16::from(RecordType::OPT) {
                continue;
            }
            if options.is_some() || !record.is_root {
                // RFC 6891 section 6.1.1.
                return Err(ResponseCode::FormErr);
            }
            self.edns = Some(Edns::new(record.class, record.ttl));
            options = Some(record.data);
        }
        if !decoder.is_empty() {
            return Err(ResponseCode::FormErr);
        }
        if let (Some(edns), Some(options)) = (&mut self.edns, options) {
            if edns.version > 0 {
                // RFC 6891 section 6.1.3; its options may have another form.
                return Err(ResponseCode::BADVERS);
            }
            let before = edns.clone();
            if edns.read_options(options).is_err() {
                // Discard the options parsed before the error too.
                *edns = before;
                return Err(ResponseCode::FormErr);
            }
        }
        match asked {
            Some((kind, class)) => evaluate(kind, class),
            None if self.edns.as_ref().is_some_and(|edns| edns.cookie.is_some()) => Ok(()),
            None => Err(ResponseCode::FormErr),
        }
    }
}

/// Types and classes that are not looked up.
fn evaluate(kind: RecordType, class: u16) -> Result<(), ResponseCode> {
    match u16::from(kind) {
        // OPT is no type of data (RFC 6891 section 6.1.1); nor is NXNAME (RFC 9824 section 3.5).
        41 | 128 => return Err(ResponseCode::FormErr),
        // Zone transfers are not supported.
        251 | 252 => return Err(ResponseCode::Refused),
        255 => {}
        // Other meta types (RFC 6895 section 3.1), such as TKEY and MAILB.
        129..=254 => return Err(ResponseCode::NotImp),
        _ => {}
    }
    if matches!(class, CLASS_IN | CLASS_CH) { Ok(()) } else { Err(ResponseCode::Refused) }
}

fn read_question(decoder: &mut BinDecoder<'_>) -> Result<QuestionSection, DecodeError> {
    let start = decoder.index();
    let name = Name::read(decoder)?;
    // The first name cannot be compressed: a pointer could only lead into the header.
    let bytes: usize = 1 + name.iter().map(|label| label.len() + 1).sum::<usize>();
    if decoder.index() - start != bytes {
        return Err(DecodeError::InsufficientBytes);
    }
    let kind = RecordType::from(decoder.read_u16()?.unverified());
    let class = decoder.read_u16()?.unverified();
    Ok(QuestionSection { name, kind, class })
}

/// A record whose data is not looked into.
struct RawRecord<'a> {
    is_root: bool,
    kind: u16,
    class: u16,
    ttl: u32,
    data: &'a [u8],
}

impl<'a> RawRecord<'a> {
    fn read(decoder: &mut BinDecoder<'a>) -> Result<Self, DecodeError> {
        let is_root = Name::read(decoder)?.is_root();
        let kind = decoder.read_u16()?.unverified();
        let class = decoder.read_u16()?.unverified();
        let ttl = decoder.read_u32()?.unverified();
        let length = decoder.read_u16()?.unverified();
        // Bounded by the message, which the decoder sees to.
        let data = decoder.read_slice(usize::from(length))?.unverified();
        Ok(Self { is_root, kind, class, ttl, data })
    }
}
