//! Turns requests into lines, and lines into spooled batches.

use std::{io::Write as _, sync::Arc};

use flate2::{Compression, write::GzEncoder};
use starling_base::access_log::{Batch, LineQueue, QueueLimits, Record, Sampler, Subscriber};

use super::{NodeLabels, SinkSettings, sink::Sink, spool::Payload};

pub(super) struct Batcher {
    settings: SinkSettings,
    labels: Arc<NodeLabels>,
    sampler: Sampler,
    queue: LineQueue,
    pub sink: Arc<Sink>,
}

impl Batcher {
    pub fn new(settings: SinkSettings, labels: Arc<NodeLabels>, sink: Arc<Sink>) -> Self {
        // A batch is due before it is full, so that the lines that arrive meanwhile need no batch of their own.
        let batch_bytes = settings.batch_bytes_max / 4 * 3;
        let queue =
            LineQueue::new(QueueLimits { lines_max: usize::MAX, batch_bytes, linger: settings.flush });
        Self { sampler: Sampler::new(settings.sample_percent), settings, labels, queue, sink }
    }

    /// Spools batches until it is closed. Blocks.
    pub fn run(&self) {
        let SinkSettings { format, gzip, batch_bytes_max, spool_bytes_max, .. } = &self.settings;
        self.sink.spool.load();
        let (mut batch, mut is_open) = (Batch::default(), true);
        while is_open {
            is_open = self.queue.take(&mut batch);
            for text in split(&batch.text, *batch_bytes_max) {
                let body = if *gzip { compress(text) } else { text.to_vec() };
                let lines = text.iter().filter(|byte| **byte == b'\n').count() as u64;
                self.sink.spool.push(
                    Payload::new(body.into(), format.content_type(), *gzip),
                    lines,
                    *spool_bytes_max,
                );
            }
        }
    }

    pub fn close(&self) {
        self.queue.close();
    }
}

impl Subscriber for Batcher {
    fn offer(&self, record: &Record, line: &mut Vec<u8>) {
        if self.settings.filter.matches(record, &self.labels) && self.sampler.takes_next() {
            self.settings.format.write(record, &self.labels, line);
            if !self.queue.push(line) {
                self.sink.overrun.increment();
            }
        }
    }
}

/// Pieces of whole lines, each within `bytes_max` unless one line is longer.
fn split(mut text: &[u8], bytes_max: usize) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let is_end = |byte: &u8| *byte == b'\n';
        let within = &text[..bytes_max.min(text.len())];
        let end = within.iter().rposition(is_end).or_else(|| text.iter().position(is_end))?;
        text.split_off(..=end)
    })
}

fn compress(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text).and_then(|()| encoder.finish()).expect("a vector takes all")
}

#[cfg(test)]
mod tests {
    #[test]
    fn batches_are_cut_between_lines() {
        let pieces: Vec<_> = super::split(b"a\nb\nc\nlong one\nd\n", 4).collect();
        assert_eq!(pieces, [&b"a\nb\n"[..], b"c\n", b"long one\n", b"d\n"]);
    }
}
