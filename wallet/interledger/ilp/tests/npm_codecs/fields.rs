//! Converts packets to the fields of the npm packages.

use bytes::Bytes;
use pop_ilp::btp::{BtpCall, BtpPacket};
use pop_ilp::ccp::{
    CcpRoute, PropertyKind, PropertyValue, RouteControl, RouteMode, RouteProperty, RouteUpdate,
};
use pop_ilp::ildcp::ChildConfig;
use pop_ilp::ilqp::IlqpPacket;
use pop_ilp::oer::Reader;
use pop_ilp::stream::{StreamFrame, StreamPacket};
use pop_ilp::{
    AddressPrefix, FieldError, Fulfill, IlpAddress, LiquidityCurve, PacketType, Prepare, decode_reply,
    peer_response,
};
use serde_json::{Value, json};

type Fields = Result<Value, FieldError>;

pub(crate) fn oer(packet: &[u8]) -> Fields {
    let mut reader = Reader::new(packet);
    Ok(json!({
        "u8": reader.u8("u8")?.to_string(),
        "u16": reader.u16("u16")?.to_string(),
        "u32": reader.u32("u32")?.to_string(),
        "u64": reader.u64("u64")?.to_string(),
        "integer": reader.integer("integer")?.to_string(),
        "octets": hex::encode(reader.octets("octets")?),
    }))
}

pub(crate) fn ilp(packet: &[u8]) -> Fields {
    if packet.first() == Some(&PacketType::Prepare.to_byte()) {
        let prepare = Prepare::decode(packet)?;
        return Ok(json!({
            "type": 12,
            "amount": prepare.amount().to_string(),
            "executionCondition": hex::encode(prepare.condition().as_bytes()),
            "expiresAt": prepare.expires_at().unix_ms(),
            "destination": prepare.destination().as_str(),
            "data": hex::encode(prepare.data()),
        }));
    }
    Ok(match decode_reply(Bytes::copy_from_slice(packet))? {
        Ok(fulfill) => json!({
            "type": 13,
            "fulfillment": hex::encode(fulfill.fulfillment().as_bytes()),
            "data": hex::encode(fulfill.data()),
        }),
        Err(reject) => json!({
            "type": 14,
            "code": String::from_utf8_lossy(reject.code().as_bytes()),
            "triggeredBy": reject.triggered_by().as_ref().map_or("", IlpAddress::as_str),
            "message": reject.message(),
            "data": hex::encode(reject.data()),
        }),
    })
}

pub(crate) fn ilqp(packet: &[u8]) -> Fields {
    Ok(match IlqpPacket::decode(packet)? {
        IlqpPacket::LiquidityRequest { destination, destination_hold } => json!({
            "type": 2,
            "destinationAccount": destination.as_str(),
            "destinationHoldDuration": destination_hold.0,
        }),
        IlqpPacket::LiquidityResponse { points, applies_to, source_hold, expires_at } => json!({
            "type": 3,
            "liquidityCurve": hex::encode(points.as_flattened()),
            "appliesToPrefix": applies_to.as_str(),
            "sourceHoldDuration": source_hold.0,
            "expiresAt": expires_at.unix_ms(),
        }),
        IlqpPacket::BySourceRequest { destination, source_amount, destination_hold } => json!({
            "type": 4,
            "destinationAccount": destination.as_str(),
            "sourceAmount": source_amount.to_string(),
            "destinationHoldDuration": destination_hold.0,
        }),
        IlqpPacket::BySourceResponse { destination_amount, source_hold } => json!({
            "type": 5,
            "destinationAmount": destination_amount.to_string(),
            "sourceHoldDuration": source_hold.0,
        }),
        IlqpPacket::ByDestinationRequest { destination, destination_amount, destination_hold } => json!({
            "type": 6,
            "destinationAccount": destination.as_str(),
            "destinationAmount": destination_amount.to_string(),
            "destinationHoldDuration": destination_hold.0,
        }),
        IlqpPacket::ByDestinationResponse { source_amount, source_hold } => json!({
            "type": 7,
            "sourceAmount": source_amount.to_string(),
            "sourceHoldDuration": source_hold.0,
        }),
        IlqpPacket::Error(error) => json!({
            "type": 8,
            "code": String::from_utf8_lossy(error.code.as_bytes()),
            "name": error.name,
            "triggeredBy": error.triggered_by.as_str(),
            "forwardedBy": error.forwarded_by.iter().map(AddressPrefix::as_str).collect::<Vec<_>>(),
            "triggeredAt": error.triggered_at.unix_ms(),
            "data": hex::encode(error.data),
        }),
    })
}

pub(crate) fn btp(packet: &[u8]) -> Fields {
    let BtpPacket { request_id, call, protocols } = BtpPacket::decode(packet)?;
    let mut fields = match call {
        BtpCall::Response => json!({ "type": 1 }),
        BtpCall::Error(error) => json!({
            "type": 2,
            "code": String::from_utf8_lossy(error.code.as_bytes()),
            "name": error.name,
            "triggeredAt": error.triggered_at.unix_ms(),
            "data": hex::encode(error.data),
        }),
        BtpCall::Message => json!({ "type": 6 }),
        BtpCall::Transfer { amount } => json!({ "type": 7, "amount": amount.to_string() }),
    };
    fields["requestId"] = json!(request_id);
    let protocols = protocols.iter().map(|protocol| {
        json!({
            "protocolName": protocol.name,
            "contentType": protocol.content_type.0,
            "data": hex::encode(protocol.data),
        })
    });
    fields["protocolData"] = protocols.collect();
    Ok(fields)
}

fn uuid(bytes: [u8; 16]) -> String {
    let text = hex::encode(bytes);
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

pub(crate) fn route_control(data: &[u8]) -> Fields {
    let control = RouteControl::decode(data)?;
    Ok(json!({
        "mode": u8::from(control.mode == RouteMode::Sync),
        "lastKnownRoutingTableId": uuid(control.last_known_table),
        "lastKnownEpoch": control.last_known_epoch,
        "features": control.features,
    }))
}

pub(crate) fn route_update(data: &[u8]) -> Fields {
    let property = |property: &RouteProperty<'_>| {
        let (optional, transitive, partial) = match property.kind {
            PropertyKind::WellKnown => (false, true, false),
            PropertyKind::Optional => (true, false, false),
            PropertyKind::Transitive { partial } => (true, true, partial),
        };
        let (is_utf8, value) = match property.value {
            PropertyValue::Text(text) => (true, text.to_owned()),
            PropertyValue::Bytes(bytes) => (false, hex::encode(bytes)),
        };
        json!({
            "isOptional": optional, "isTransitive": transitive, "isPartial": partial,
            "id": property.id, "isUtf8": is_utf8, "value": value,
        })
    };
    let route = |route: &CcpRoute<'_>| {
        json!({
            "prefix": route.prefix.as_str(),
            "path": route.path.iter().map(IlpAddress::as_str).collect::<Vec<_>>(),
            "auth": hex::encode(route.auth),
            "props": route.properties.iter().map(property).collect::<Value>(),
        })
    };
    let update = RouteUpdate::decode(data)?;
    Ok(json!({
        "routingTableId": uuid(update.table),
        "currentEpochIndex": update.current_epoch,
        "fromEpochIndex": update.from_epoch,
        "toEpochIndex": update.to_epoch,
        "holdDownTime": update.hold_down.0,
        "speaker": update.speaker.as_str(),
        "newRoutes": update.new_routes.iter().map(route).collect::<Value>(),
        "withdrawnRoutes": update.withdrawn.iter().map(AddressPrefix::as_str).collect::<Vec<_>>(),
    }))
}

pub(crate) fn ildcp(packet: &[u8]) -> Fields {
    let response = Fulfill::decode(Bytes::copy_from_slice(packet))?;
    let config = ChildConfig::decode(peer_response(&response)?)?;
    Ok(json!({
        "clientAddress": config.address.as_str(),
        "assetScale": config.asset_scale,
        "assetCode": config.asset_code,
    }))
}

pub(crate) fn stream(bytes: &[u8]) -> Fields {
    let packet = StreamPacket::decode(bytes)?;
    Ok(json!({
        "sequence": packet.sequence.to_string(),
        "ilpPacketType": packet.packet_type.to_byte(),
        "prepareAmount": packet.amount.to_string(),
        "frames": packet.frames.iter().map(frame).collect::<Value>(),
    }))
}

fn frame(frame: &StreamFrame<'_>) -> Value {
    let text = |number: &u64| number.to_string();
    match frame {
        StreamFrame::ConnectionClose { code, message } => {
            json!({ "type": 1, "errorCode": code.0, "errorMessage": message })
        }
        StreamFrame::ConnectionNewAddress { address } => {
            json!({ "type": 2, "sourceAccount": address.as_str() })
        }
        StreamFrame::ConnectionMaxData { max_offset } => json!({ "type": 3, "maxOffset": text(max_offset) }),
        StreamFrame::ConnectionDataBlocked { max_offset } => {
            json!({ "type": 4, "maxOffset": text(max_offset) })
        }
        StreamFrame::ConnectionMaxStreamId { max_stream_id } => {
            json!({ "type": 5, "maxStreamId": text(max_stream_id) })
        }
        StreamFrame::ConnectionStreamIdBlocked { max_stream_id } => {
            json!({ "type": 6, "maxStreamId": text(max_stream_id) })
        }
        StreamFrame::ConnectionAssetDetails { asset_code, asset_scale } => {
            json!({ "type": 7, "sourceAssetCode": asset_code, "sourceAssetScale": asset_scale })
        }
        StreamFrame::StreamClose { stream_id, code, message } => {
            json!({ "type": 16, "streamId": text(stream_id), "errorCode": code.0, "errorMessage": message })
        }
        StreamFrame::StreamMoney { stream_id, shares } => {
            json!({ "type": 17, "streamId": text(stream_id), "shares": text(shares) })
        }
        StreamFrame::StreamMaxMoney { stream_id, receive_max, total_received } => json!({
            "type": 18,
            "streamId": text(stream_id),
            "receiveMax": receive_max.to_string(),
            "totalReceived": total_received.to_string(),
        }),
        StreamFrame::StreamMoneyBlocked { stream_id, send_max, total_sent } => json!({
            "type": 19,
            "streamId": text(stream_id),
            "sendMax": send_max.to_string(),
            "totalSent": total_sent.to_string(),
        }),
        StreamFrame::StreamData { stream_id, offset, data } => {
            json!({ "type": 20, "streamId": text(stream_id), "offset": text(offset), "data": hex::encode(data) })
        }
        StreamFrame::StreamMaxData { stream_id, max_offset } => {
            json!({ "type": 21, "streamId": text(stream_id), "maxOffset": text(max_offset) })
        }
        StreamFrame::StreamDataBlocked { stream_id, max_offset } => {
            json!({ "type": 22, "streamId": text(stream_id), "maxOffset": text(max_offset) })
        }
        StreamFrame::StreamReceipt { stream_id, receipt } => {
            json!({ "type": 23, "streamId": text(stream_id), "receipt": hex::encode(receipt) })
        }
    }
}

pub(crate) fn curve(points: &[u8]) -> Value {
    let curve = LiquidityCurve::decode(points.as_chunks().0).unwrap();
    let point =
        |point: &pop_ilp::CurvePoint| json!([point.source.to_string(), point.destination.to_string()]);
    curve.points().iter().map(point).collect()
}
