use strsim::damerau_levenshtein;

/// Returns the candidate that is most similar to `word`. It must differ by few typing errors, or be the only
/// one that begins with `word`.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let mut candidates: Vec<&str> = candidates.into_iter().collect();
    // The distance is slow to compute for an oversized word, and too large anyway.
    candidates.retain(|candidate| candidate.len() * 8 >= word.len());
    let distance_max = (word.chars().count() / 3).max(1);
    let distance =
        |candidate: &&str| (damerau_levenshtein(&word, &candidate.to_lowercase()), candidate.len());
    let closest = candidates.iter().copied().min_by_key(|candidate| distance(candidate));
    if let Some(closest) = closest
        && distance(&closest).0 <= distance_max
    {
        return Some(closest);
    }
    let mut completions =
        candidates.into_iter().filter(|c| word.len() >= 2 && c.to_lowercase().starts_with(&word));
    completions.next().filter(|_| completions.next().is_none())
}

/// Returns `; did you mean "x"?` for the most similar candidate, or an empty text.
pub fn did_you_mean<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    nearest(word, candidates).map(|near| format!("; did you mean {near:?}?")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_for_typing_errors_and_unique_prefixes() {
        let names = ["web", "cart", "payment", "payment-db"];
        assert_eq!(nearest("wbe", names), Some("web"));
        assert_eq!(nearest("WEB", names), Some("web"));
        assert_eq!(nearest("paymnet", names), Some("payment"));
        assert_eq!(nearest("ca", names), Some("cart"));
        assert_eq!(nearest("pay", names), None);
        assert_eq!(nearest("orders", names), None);
        assert_eq!(nearest("x", []), None);
    }
}
