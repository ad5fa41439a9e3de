//! Small named records that all members of a cluster share, such as the versions of sites and the purges of zones.
