//! The codec of the generated services: tonic's, with a smaller initial buffer.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

/// The initial size of a stream's buffer, which grows as needed. tonic's default of 8 KiB would stay allocated for each
/// of thousands of quiet streams.
const INITIAL_BUFFER: usize = 256;

/// Encoded messages are sent in batches of up to this many bytes, which is tonic's default.
const BATCH: usize = 32 << 10;

/// Encodes `T` and decodes `U`.
#[derive(Default)]
pub(crate) struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallBuffers<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(INITIAL_BUFFER, BATCH))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(INITIAL_BUFFER, BATCH))
    }
}
