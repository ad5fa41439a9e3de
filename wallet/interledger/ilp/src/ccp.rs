//! The Connector-to-Connector Protocol in its binary form: neighbours exchange their routes.
//!
//! There is no specification of this form. This module follows the npm package `ilp-protocol-ccp`, which all connectors
//! of ILPv4 use. Both packets are the data of a [`peer_request`](crate::peer_request).

use crate::address::{AddressPrefix, IlpAddress};
use crate::envelope::Milliseconds;
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};

/// The destination of a [`RouteControl`].
pub const CONTROL_DESTINATION: &str = "peer.route.control";
/// The destination of a [`RouteUpdate`].
pub const UPDATE_DESTINATION: &str = "peer.route.update";

/// The ID of the property with the [`LiquidityCurve`](crate::LiquidityCurve) of a route, as
/// [`EncodedPoint`](crate::EncodedPoint)s. It is specific to this project, and optional, so other connectors remove it.
pub const CURVE_PROPERTY: u16 = 0x6c63;

/// The bits in the first byte of a property.
const OPTIONAL: u8 = 0x80;
const TRANSITIVE: u8 = 0x40;
const PARTIAL: u8 = 0x20;
const TEXT: u8 = 0x10;

/// The ID of a routing table. A connector chooses a new one when it starts without its old table.
pub type RoutingTableId = [u8; 16];

/// A request to a neighbour to send, or to stop sending, updates of its routes (CCP).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteControl<'a> {
    /// Whether to send updates.
    pub mode: RouteMode,
    /// The last known routing table of the receiver, or zeros.
    pub last_known_table: RoutingTableId,
    /// The last known version of that table.
    pub last_known_epoch: u32,
    /// The names of optional features that the sender supports.
    pub features: Vec<&'a str>,
}

/// Whether a neighbour should send updates of its routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteMode {
    /// Send nothing.
    Idle,
    /// Send all changes.
    Sync,
}

/// Changes of the routes that a connector offers to a neighbour (CCP).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteUpdate<'a> {
    /// The routing table.
    pub table: RoutingTableId,
    /// The latest version of the table.
    pub current_epoch: u32,
    /// The version before the changes.
    pub from_epoch: u32,
    /// The version after the changes.
    pub to_epoch: u32,
    /// The time after which the routes are invalid if no update arrives.
    pub hold_down: Milliseconds,
    /// The address of the connector that sends the update.
    pub speaker: IlpAddress<'a>,
    /// New and changed routes.
    pub new_routes: Vec<CcpRoute<'a>>,
    /// Routes that have ended.
    pub withdrawn: Vec<AddressPrefix<'a>>,
}

/// A route of a [`RouteUpdate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CcpRoute<'a> {
    /// The addresses that the route reaches.
    pub prefix: AddressPrefix<'a>,
    /// The connectors on the route, the nearest one first.
    pub path: Vec<IlpAddress<'a>>,
    /// An authentication code that neighbours pass on.
    pub auth: [u8; 32],
    /// Further properties.
    pub properties: Vec<RouteProperty<'a>>,
}

/// A property of a [`CcpRoute`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteProperty<'a> {
    /// The ID of the property.
    pub id: u16,
    /// What connectors do that do not know the ID.
    pub kind: PropertyKind,
    /// The value.
    pub value: PropertyValue<'a>,
}

/// What connectors do with a [`RouteProperty`] that they do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PropertyKind {
    /// They must know it.
    WellKnown,
    /// They remove it.
    Optional,
    /// They pass it on.
    Transitive {
        /// Whether a connector that did not know the property has passed it on.
        partial: bool,
    },
}

/// The value of a [`RouteProperty`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PropertyValue<'a> {
    /// Text.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
}

impl<'a> RouteControl<'a> {
    /// Encodes the request for routes.
    pub fn encode(&self) -> Vec<u8> {
        let mode = match self.mode {
            RouteMode::Idle => 0,
            RouteMode::Sync => 1,
        };
        let mut writer = Writer::new();
        writer.bytes(&[mode]).bytes(&self.last_known_table).bytes(&self.last_known_epoch.to_be_bytes());
        writer.count(self.features.len());
        for feature in &self.features {
            writer.octets(feature.as_bytes());
        }
        writer.into_bytes()
    }

    /// Decodes a request for routes. Further bytes are ignored.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &'a [u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        let mode = match reader.u8("mode")? {
            0 => RouteMode::Idle,
            1 => RouteMode::Sync,
            other => return Err(Problem::Unknown(other).in_field("mode")),
        };
        Ok(Self {
            mode,
            last_known_table: reader.array("routing table")?,
            last_known_epoch: reader.u32("epoch")?,
            features: list(&mut reader, "features", |reader| reader.utf8("feature"))?,
        })
    }
}

impl<'a> RouteUpdate<'a> {
    /// Encodes the route update.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer.bytes(&self.table);
        for number in [self.current_epoch, self.from_epoch, self.to_epoch, self.hold_down.0] {
            writer.bytes(&number.to_be_bytes());
        }
        writer.octets(self.speaker.as_str().as_bytes()).count(self.new_routes.len());
        for route in &self.new_routes {
            route.write(&mut writer);
        }
        writer.count(self.withdrawn.len());
        for prefix in &self.withdrawn {
            writer.octets(prefix.as_str().as_bytes());
        }
        writer.into_bytes()
    }

    /// Decodes a route update. Further bytes are ignored.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &'a [u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        Ok(Self {
            table: reader.array("routing table")?,
            current_epoch: reader.u32("current epoch")?,
            from_epoch: reader.u32("first epoch")?,
            to_epoch: reader.u32("last epoch")?,
            hold_down: Milliseconds(reader.u32("hold-down time")?),
            speaker: read_address(&mut reader)?,
            new_routes: list(&mut reader, "new routes", CcpRoute::read)?,
            withdrawn: list(&mut reader, "withdrawn routes", read_prefix)?,
        })
    }
}

impl<'a> CcpRoute<'a> {
    /// Writes the fields of the route.
    fn write(&self, writer: &mut Writer) {
        writer.octets(self.prefix.as_str().as_bytes()).count(self.path.len());
        for address in &self.path {
            writer.octets(address.as_str().as_bytes());
        }
        writer.bytes(&self.auth).count(self.properties.len());
        for property in &self.properties {
            let kind = match property.kind {
                PropertyKind::WellKnown => TRANSITIVE,
                PropertyKind::Optional => OPTIONAL,
                PropertyKind::Transitive { partial: false } => OPTIONAL | TRANSITIVE,
                PropertyKind::Transitive { partial: true } => OPTIONAL | TRANSITIVE | PARTIAL,
            };
            let (text, value) = match property.value {
                PropertyValue::Text(text) => (TEXT, text.as_bytes()),
                PropertyValue::Bytes(bytes) => (0, bytes),
            };
            writer.bytes(&[kind | text]).bytes(&property.id.to_be_bytes()).octets(value);
        }
    }

    /// Reads the fields of a route.
    fn read(reader: &mut Reader<'a>) -> Result<Self, FieldError> {
        Ok(Self {
            prefix: read_prefix(reader)?,
            path: list(reader, "path", read_address)?,
            auth: reader.array("authentication code")?,
            properties: list(reader, "properties", RouteProperty::read)?,
        })
    }
}

impl<'a> RouteProperty<'a> {
    /// Reads the fields of a route property.
    fn read(reader: &mut Reader<'a>) -> Result<Self, FieldError> {
        let bits = reader.u8("property")?;
        let has = |bit: u8| bits & bit != 0;
        let kind = match (has(OPTIONAL), has(TRANSITIVE)) {
            (false, _) => PropertyKind::WellKnown,
            (true, false) => PropertyKind::Optional,
            (true, true) => PropertyKind::Transitive { partial: has(PARTIAL) },
        };
        let id = reader.u16("property ID")?;
        let value = if has(TEXT) {
            PropertyValue::Text(reader.utf8("property value")?)
        } else {
            PropertyValue::Bytes(reader.octets("property value")?)
        };
        Ok(Self { id, kind, value })
    }
}

/// Reads a list: the number of elements and the elements.
fn list<'a, T>(
    reader: &mut Reader<'a>,
    field: &'static str,
    read: impl Fn(&mut Reader<'a>) -> Result<T, FieldError>,
) -> Result<Vec<T>, FieldError> {
    let count = reader.integer(field)?;
    // The vector grows with what is there, not with the declared number.
    let mut elements = Vec::new();
    for _ in 0..count {
        elements.push(read(reader)?);
    }
    Ok(elements)
}

/// Reads the address of a connector on the path of a route.
fn read_address<'a>(reader: &mut Reader<'a>) -> Result<IlpAddress<'a>, FieldError> {
    let address = IlpAddress::new(reader.ascii("connector address")?);
    address.map_err(|e| Problem::from(e).in_field("connector address"))
}

/// Reads the address prefix of a route.
fn read_prefix<'a>(reader: &mut Reader<'a>) -> Result<AddressPrefix<'a>, FieldError> {
    let prefix = AddressPrefix::new(reader.ascii("route prefix")?);
    prefix.map_err(|e| Problem::from(e).in_field("route prefix"))
}

#[cfg(test)]
mod tests;
