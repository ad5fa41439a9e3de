//! Proofs that a node stores a copy.

use pop_dag::proof::{Proof, Prover};
use pop_dag::walk::LocalWalkError;
use pop_dag::{Buf, Cid, Scope, SinkError, walk};
use pop_store::Store;
use pop_task::{Cancel, Pool, PoolClosed};
use pop_units::ByteCount;
use pop_wire::ProofKey;

/// Computes the proof of possession from the local copy. Calls `on_read` with the size of each block that was read. If
/// the future is dropped, reading stops at the next block.
pub(crate) async fn compute_proof(
    store: &Store,
    pool: &Pool,
    root: Cid,
    key: ProofKey,
    mut on_read: impl FnMut(ByteCount) + Send + 'static,
) -> Result<Proof, String> {
    let (store, cancel) = (store.clone(), Cancel::default());
    let _guard = cancel.cancel_on_drop();
    let proved = pool.run(move || {
        // Protects the content from eviction while it is being read.
        let _guard = store.protect(&root);
        read_and_prove(&store, root, &key, &mut |size| {
            on_read(size);
            !cancel.is_cancelled()
        })
    });
    let proved = proved.await;
    proved.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

/// Reads a whole DAG and computes its proof of possession. Calls `on_read` with the size of each block, and stops if it
/// returns false. Blocks the thread.
fn read_and_prove(
    store: &Store,
    root: Cid,
    key: &ProofKey,
    on_read: &mut dyn FnMut(ByteCount) -> bool,
) -> Result<Proof, LocalWalkError> {
    let mut prover = Prover::new(key.as_bytes());
    walk::walk_local(root, &Scope::all(), store, &mut |cid: &Cid, data: &Buf| {
        if !on_read(ByteCount::of(data)) {
            return Err(SinkError::new(PoolClosed));
        }
        prover.add_block(cid, data);
        Ok(())
    })?;
    Ok(prover.finish())
}
