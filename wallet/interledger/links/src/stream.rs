//! STREAM (IL-RFC-29): payments that are divided into packets.
//!
//! [`pay`] sends a payment through a chain. [`Sender`] is its state machine, which performs no I/O.
//! [`StreamConnections`] has the addresses at which a [`StreamReceiver`](pop_connector::StreamReceiver) is
//! paid.

mod congestion;
mod connections;
mod path_rate;
mod pay;
mod receiving;
mod sender;

pub use self::connections::{ReceivedPayment, StreamConnections};
pub use self::path_rate::PathRate;
pub use self::pay::{pay, pay_at_rate};
pub use self::receiving::ReceivedTotal;
pub use self::sender::{Payment, PaymentError, PaymentGoal, PaymentLimits, PaymentReport, Sender, Step};
