//! The search for roots of which the backing store has lost an object, or a part of one.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use object_store::ObjectMeta;
use object_store::path::Path;
use pop_dag::Cid;

use crate::object_names::{CARS, ROOTS, car_path, index_path};
use crate::{BackingStore, Error};

/// The number of indexes that are read at the same time.
const CONCURRENT: usize = 4;

impl BackingStore {
    /// Returns those of `roots` whose index is missing or invalid, or of which a CAR is missing or has another size.
    /// [`Self::upload`] repairs them. Does not read the CARs. Cancel safe.
    ///
    /// This takes one request for each thousand objects, and one for each root whose objects have changed since the last
    /// call.
    ///
    /// # Errors
    /// The backing store fails.
    pub async fn damaged_roots(&self, roots: &BTreeSet<Cid>) -> Result<BTreeSet<Cid>, Error> {
        self.intact_roots().lock().retain(|root, _| roots.contains(root));
        if roots.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut objects: HashMap<Cid, Vec<ObjectMeta>> = HashMap::new();
        for folder in [ROOTS, CARS] {
            for object in self.bucket().list(&Path::from(folder)).await? {
                let root = object.location.parts().nth(1).and_then(|root| root.as_ref().parse().ok());
                if let Some(root) = root.filter(|root| roots.contains(root)) {
                    objects.entry(root).or_default().push(object);
                }
            }
        }
        let checks: Vec<_> = roots
            .iter()
            .map(|root| (*root, objects.remove(root).unwrap_or_default()))
            .map(
                |(root, objects)| async move { Ok((!self.is_intact(root, &objects).await?).then_some(root)) },
            )
            .map(FutureExt::boxed)
            .collect();
        let found: Result<Vec<_>, Error> =
            stream::iter(checks).buffer_unordered(CONCURRENT).try_collect().await;
        Ok(found?.into_iter().flatten().collect())
    }

    /// Returns whether `objects` has all CARs that the index of a root names.
    async fn is_intact(&self, root: Cid, objects: &[ObjectMeta]) -> Result<bool, Error> {
        let digest = objects.iter().map(digest).fold(0, u64::wrapping_add);
        if self.intact_roots().lock().get(&root) == Some(&digest) {
            return Ok(true);
        }
        self.forget_index(&root);
        let sizes: HashMap<&Path, u64> = objects.iter().map(|found| (&found.location, found.size)).collect();
        if !sizes.contains_key(&index_path(&root)) && !self.expected_roots().lock().contains(&root) {
            return Ok(false);
        }
        let index = match self.index(&root).await {
            Ok(Some(index)) => index,
            Ok(None) | Err(Error::Damaged { .. }) => return Ok(false),
            Err(error) => return Err(error),
        };
        let mut cars = (0..).map_while(|number| index.car(number));
        let is_intact = cars.all(|car| sizes.get(&car_path(&root, &car.name)) == Some(&car.size));
        if is_intact {
            self.intact_roots().lock().insert(root, digest);
        }
        Ok(is_intact)
    }
}

/// Returns a number that changes when an object is written.
fn digest(object: &ObjectMeta) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&object.location, object.size, object.last_modified).hash(&mut hasher);
    hasher.finish()
}
