//! Tests that use several of the agent's servers together.

mod lookup_model;
