//! The list of the components of a node.

use crate::node::AnyComponent;

/// Returns the components, not yet started. They start and report in this order, and close in the opposite one.
pub(crate) fn all() -> Vec<Box<dyn AnyComponent>> {
    vec![
        Box::new(crate::memory_watch::MemoryComponent),
        Box::new(crate::hosts::HostsComponent),
        Box::new(crate::sites::SitesComponent),
        Box::new(crate::damage::DamageComponent),
        Box::new(crate::state_copies::StateCopiesComponent::default()),
        Box::new(crate::store_health::StoreHealthComponent),
        Box::new(crate::key_files::KeyFilesComponent),
        Box::new(crate::lost_stores::LostStoresComponent),
        Box::new(crate::in_place::InPlaceComponent),
        Box::new(crate::shares::SharesComponent),
        Box::new(crate::zones::ZonesComponent::default()),
        Box::new(crate::access::AccessComponent),
        Box::new(crate::outages::OutagesComponent),
        Box::new(crate::cluster::ClusterComponent),
        Box::new(crate::health::HealthComponent::default()),
        Box::new(crate::congestion::CongestionComponent),
        Box::new(crate::named_peers::NamedPeersComponent),
        Box::new(crate::names::NamesComponent),
        Box::new(crate::follow::FollowComponent),
        Box::new(crate::volunteers::VolunteersComponent),
        Box::new(crate::ipfs::IpfsComponent::default()),
    ]
}
