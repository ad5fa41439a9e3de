//! The most frequent texts of a stream in bounded memory: the Space-Saving algorithm of Metwally, Agrawal and El Abbadi.

/// The number of texts that are kept. A text with more than one in this many occurrences is always among them.
const CAPACITY: usize = 24;
/// The number of bytes after which a text is cut.
pub(super) const MAX_LENGTH: usize = 96;

/// The most frequent texts, with counts that are never too high, and exact while there are few texts.
#[derive(Clone, Debug, Default)]
pub struct Frequent(Vec<FrequentText>);

/// A text of a [`Frequent`].
#[derive(Clone, Debug)]
pub struct FrequentText {
    /// The text.
    pub text: String,
    /// Its occurrences since it has entered the list.
    pub count: u64,
    /// The same with those of the texts that it has replaced. The text with the lowest weight is replaced next.
    weight: u64,
    /// A hash of the text, which spares most comparisons.
    tag: u32,
}

impl Frequent {
    /// Counts occurrences of a text.
    pub fn add(&mut self, text: &str, count: u64) {
        let text = &text[..text.floor_char_boundary(MAX_LENGTH)];
        let tag = text.bytes().fold(0_u32, |tag, byte| tag.rotate_left(5) ^ u32::from(byte));
        if let Some(known) = self.0.iter_mut().find(|known| known.tag == tag && known.text == text) {
            (known.count, known.weight) =
                (known.count.saturating_add(count), known.weight.saturating_add(count));
        } else if self.0.len() < CAPACITY {
            // `push` doubles the allocation, which would end above `CAPACITY`.
            if self.0.len() == self.0.capacity() {
                self.0.reserve_exact(CAPACITY / 3);
            }
            self.0.push(FrequentText { text: text.to_owned(), count, weight: count, tag });
        } else if let Some(least) = self.0.iter_mut().min_by_key(|known| known.weight) {
            least.text.clear();
            least.text.reserve_exact(text.len());
            least.text.push_str(text);
            (least.count, least.weight, least.tag) = (count, least.weight.saturating_add(count), tag);
        }
    }

    /// Adds the counts of another list, and keeps the texts with the highest sums.
    pub fn merge(&mut self, other: &Self) {
        for added in &other.0 {
            match self.0.iter_mut().find(|known| known.tag == added.tag && known.text == added.text) {
                Some(known) => {
                    known.count = known.count.saturating_add(added.count);
                    known.weight = known.weight.saturating_add(added.weight);
                }
                None => self.0.push(added.clone()),
            }
        }
        self.0.sort_by(|one, other| other.count.cmp(&one.count).then_with(|| one.text.cmp(&other.text)));
        self.0.truncate(CAPACITY);
    }

    /// Returns the texts. After a merge, the most frequent is the first.
    pub fn texts(&self) -> &[FrequentText] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crawler_hides_no_frequent_path_and_raises_no_count() {
        let (mut list, mut merged) = (Frequent::default(), Frequent::default());
        for number in 0..100_000 {
            let rare = format!("/{number}/{}", "é".repeat(200));
            list.add(if number % 20 == 19 { "/popular" } else { &rare }, 1);
        }
        merged.merge(&list);
        let [first, others @ ..] = merged.texts() else { panic!("no texts") };
        assert_eq!((first.text.as_str(), first.count, others.len()), ("/popular", 5000, CAPACITY - 1));
        assert!(others.iter().all(|other| other.count == 1 && other.text.len() <= MAX_LENGTH));
    }
}
