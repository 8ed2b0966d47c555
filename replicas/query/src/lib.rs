//! Queries and secondary indexes, the same for core and edge.
