//! What nodes keep: large objects, restarts, warming, pushed content and the S3 API.

mod admission;
mod first_release;
mod large_objects;
mod prefill;
mod push;
mod released_cache;
mod restart;
mod s3;
mod volumes;
