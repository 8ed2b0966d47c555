//! Reads and writes files of documents: CSV and JSON.
