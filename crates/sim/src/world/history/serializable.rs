//! The checker of transactions over lists. The method is that of Elle (Kingsbury and Alvaro, 2020).

use std::collections::{BTreeMap, BTreeSet};

use super::{Operation, Promise, Violation};

/// Transactions are atomic, take effect at most once, and are strictly serializable. It makes no exception.
///
/// Each key holds a list. A transaction reads some lists, and appends its id to some of those, so the lists show the order of all
/// writes. A plain call is a transaction of one key. Record all operations under **one** key of the history, and end with a read
/// of all lists, which shows a lost last write.
///
/// | rule | violation |
/// |---|---|
/// | `applied twice` | a list has an id twice |
/// | `never written` | a list has an id that no transaction has appended to it |
/// | `aborted write visible` | a list has the id of a transaction that was refused, or that failed with a certain outcome |
/// | `lists diverge` | of two versions of a list, neither begins with the other |
/// | `not atomic` | a transaction sees another in one list, and misses it in a second |
/// | `write lost` | a transaction misses one that was acknowledged before it began |
/// | `not serializable` | no order of the transactions agrees with the lists and with real time |
/// | `invalid history` | two transactions have one id, or a commit does not report a list that it has appended to |
///
/// ```
/// use sim::history::{Appends, Observed, Operation, Outcome, Promise, StrictlySerializable};
///
/// // The outcome of this transaction is unknown. A read then finds half of it.
/// let transfer = Operation::begun(Appends::new(7, ["a", "b"]), 0);
/// let mut read = Operation::begun(Appends::nothing(), 1);
/// let lists = [("a".to_owned(), vec![7]), ("b".to_owned(), vec![])];
/// (read.outcome, read.ended) = (Outcome::Done(Observed::Committed(lists.into())), 2);
/// assert_eq!(StrictlySerializable::check(&[transfer, read]).unwrap_err().rule, "not atomic");
/// ```
#[derive(Debug)]
pub struct StrictlySerializable;

/// What a transaction writes if it commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appends {
    id: u64,
    keys: BTreeSet<String>,
}

/// The lists that a transaction has read, by key, **before** its own appends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observed {
    /// It has committed. Each list that it has appended to must be here.
    Committed(BTreeMap<String, Vec<u64>>),
    /// A handler has refused it because of these lists, so it must have no effect.
    Refused(BTreeMap<String, Vec<u64>>),
}

impl Appends {
    /// Appends `id` to the list of each key. No other transaction of the history may append this id.
    pub fn new(id: u64, keys: impl IntoIterator<Item: Into<String>>) -> Self {
        Self { id, keys: keys.into_iter().map(Into::into).collect() }
    }

    /// A transaction that only reads.
    #[must_use]
    pub fn nothing() -> Self {
        Self { id: 0, keys: BTreeSet::new() }
    }
}

type Transaction = Operation<Appends, Observed>;

impl Promise for StrictlySerializable {
    type Input = Appends;
    type Output = Observed;

    fn check(transactions: &[Transaction]) -> Result<(), Violation> {
        let orders = orders(transactions)?;
        let committed: BTreeSet<usize> = orders.values().flatten().copied().collect();
        let mut graph = Graph::of_real_time(transactions);
        for (key, order) in &orders {
            order.windows(2).for_each(|pair| graph.add(pair[0], pair[1]));
            // Their outcome is unknown, and another list shows that they have committed. So they follow all that was read here.
            let is_unseen = |at: &usize| transactions[*at].input.keys.contains(*key) && !order.contains(at);
            let unseen: Vec<_> = committed.iter().copied().filter(is_unseen).collect();
            if let Some(last) = order.last() {
                unseen.iter().for_each(|writer| graph.add(*last, *writer));
            }
            for (reader, transaction) in transactions.iter().enumerate() {
                let Some(list) = lists(transaction).and_then(|lists| lists.get(*key)) else { continue };
                let (seen, missed) = order.split_at(list.len());
                if let Some(last) = seen.last() {
                    graph.add(*last, reader);
                }
                for writer in missed.first().into_iter().chain(&unseen).filter(|writer| **writer != reader) {
                    check_miss(transactions, (reader, *writer), key)?;
                    graph.add(reader, *writer);
                }
            }
        }
        let cycle: Vec<_> = graph.cycle().into_iter().filter(|node| *node < transactions.len()).collect();
        let Some(last) = cycle.iter().max() else { return Ok(()) };
        let describe = |at: &usize| format!("operation {at} ({:?})", transactions[*at].input);
        let cycle = cycle.iter().map(describe).collect::<Vec<_>>().join(", ");
        let message = format!("each of these must precede the next, and the last the first: {cycle}");
        Err(Violation::new("not serializable", *last, message))
    }
}

fn lists(transaction: &Transaction) -> Option<&BTreeMap<String, Vec<u64>>> {
    transaction.output().map(|(Observed::Committed(lists) | Observed::Refused(lists))| lists)
}

/// The transaction of each id.
fn writers(transactions: &[Transaction]) -> Result<BTreeMap<u64, usize>, Violation> {
    let mut writers = BTreeMap::new();
    for (at, transaction) in transactions.iter().enumerate() {
        let Appends { id, keys } = &transaction.input;
        if !keys.is_empty() && writers.insert(*id, at).is_some() {
            return Err(Violation::new("invalid history", at, format!("the id {id} is used twice")));
        }
        if let Some(Observed::Committed(lists)) = transaction.output()
            && let Some(key) = keys.iter().find(|key| !lists.contains_key(*key))
        {
            return Err(Violation::new(
                "invalid history",
                at,
                format!("it does not report the list {key:?}"),
            ));
        }
    }
    Ok(writers)
}

/// The writers of each list, in the order of its longest version.
fn orders(transactions: &[Transaction]) -> Result<BTreeMap<&str, Vec<usize>>, Violation> {
    let (writers, mut orders) = (writers(transactions)?, BTreeMap::<&str, Vec<usize>>::new());
    for (at, transaction) in transactions.iter().enumerate() {
        let has_committed = matches!(transaction.output(), Some(Observed::Committed(_)));
        for (key, list) in lists(transaction).into_iter().flatten() {
            let own =
                (has_committed && transaction.input.keys.contains(key)).then_some(&transaction.input.id);
            let order = orders.entry(key).or_default();
            for (place, id) in list.iter().chain(own).enumerate() {
                let violation = |rule, text: &str| {
                    Violation::new(rule, at, format!("the list {key:?} has {id} at index {place}, {text}"))
                };
                if let Some(known) = order.get(place).map(|writer| transactions[*writer].input.id) {
                    if known != *id {
                        return Err(violation(
                            "lists diverge",
                            &format!("where another version has {known}"),
                        ));
                    }
                    continue;
                }
                let writer = writers.get(id).filter(|writer| transactions[**writer].input.keys.contains(key));
                let writer =
                    *writer.ok_or_else(|| violation("never written", "and nobody has appended it"))?;
                if is_aborted(&transactions[writer]) {
                    return Err(violation("aborted write visible", "although that transaction has failed"));
                }
                if order.contains(&writer) {
                    return Err(violation("applied twice", "and before it too"));
                }
                order.push(writer);
            }
        }
    }
    Ok(orders)
}

fn is_aborted(transaction: &Transaction) -> bool {
    transaction.is_refused() || matches!(transaction.output(), Some(Observed::Refused(_)))
}

/// Names the two shortest cycles, in which a reader must follow a writer that it has missed in one list.
fn check_miss(
    transactions: &[Transaction],
    (at, writer): (usize, usize),
    key: &str,
) -> Result<(), Violation> {
    let (reader, writer) = (&transactions[at], &transactions[writer]);
    let id = writer.input.id;
    if let Some((other, _)) = lists(reader).into_iter().flatten().find(|(_, list)| list.contains(&id)) {
        return Err(Violation::new(
            "not atomic",
            at,
            format!("{id} is in the list {other:?}, and not in {key:?}"),
        ));
    }
    if writer.precedes(reader) {
        return Err(Violation::new(
            "write lost",
            at,
            format!("{id} was acknowledged, and is not in {key:?}"),
        ));
    }
    Ok(())
}

/// For each node, the nodes that must precede it. The first nodes are the transactions.
struct Graph(Vec<Vec<usize>>);

impl Graph {
    /// A chain of one further node for each end keeps the number of edges linear.
    fn of_real_time(transactions: &[Transaction]) -> Self {
        let count = transactions.len();
        let mut ends: Vec<_> = transactions.iter().map(|transaction| transaction.ended).zip(0..).collect();
        ends.sort_unstable();
        let mut graph = Self(vec![Vec::new(); 2 * count + 1]);
        for (rank, (_, at)) in ends.iter().enumerate() {
            graph.add(*at, count + rank + 1);
            graph.add(count + rank, count + rank + 1);
            graph.add(count + ends.partition_point(|(ended, _)| *ended < transactions[*at].began), *at);
        }
        graph
    }

    fn add(&mut self, earlier: usize, later: usize) {
        self.0[later].push(earlier);
    }

    /// The nodes of a cycle, each before the next. Empty if there is none. It does not recurse, because histories are long.
    fn cycle(mut self) -> Vec<usize> {
        let mut is_on_path = vec![false; self.0.len()];
        for start in 0..self.0.len() {
            let mut path = vec![start];
            while let Some(&node) = path.last() {
                is_on_path[node] = true;
                match self.0[node].pop() {
                    Some(earlier) if is_on_path[earlier] => {
                        return path
                            .into_iter()
                            .rev()
                            .take_while(|node| *node != earlier)
                            .chain([earlier])
                            .collect();
                    }
                    Some(earlier) => path.push(earlier),
                    None => {
                        is_on_path[node] = false;
                        path.pop();
                    }
                }
            }
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;

    type Read<'a> = &'a [(char, &'a [u64])];

    fn by_key(read: Read<'_>) -> BTreeMap<String, Vec<u64>> {
        read.iter().map(|(key, list)| (key.to_string(), list.to_vec())).collect()
    }

    /// Each letter of `keys` is a key.
    fn unknown(id: u64, keys: &str) -> Transaction {
        Operation::begun(Appends::new(id, keys.chars()), 0)
    }

    fn ended(id: u64, keys: &str, outcome: Outcome<Observed>) -> Transaction {
        let mut transaction = unknown(id, keys);
        (transaction.outcome, transaction.ended) = (outcome, 1);
        transaction
    }

    fn commit(id: u64, keys: &str, read: Read<'_>) -> Transaction {
        ended(id, keys, Outcome::Done(Observed::Committed(by_key(read))))
    }

    fn refusal(id: u64, keys: &str, read: Read<'_>) -> Transaction {
        ended(id, keys, Outcome::Done(Observed::Refused(by_key(read))))
    }

    fn read(read: Read<'_>) -> Transaction {
        commit(0, "", read)
    }

    fn concurrent(transactions: &[Transaction]) -> &'static str {
        StrictlySerializable::check(transactions).map_or_else(|violation| violation.rule, |()| "passes")
    }

    fn in_sequence(transactions: &[Transaction]) -> &'static str {
        let mut transactions = transactions.to_vec();
        for (position, transaction) in (0..).step_by(2).zip(&mut transactions) {
            (transaction.began, transaction.ended) = (position, transaction.ended.saturating_add(position));
        }
        concurrent(&transactions)
    }

    #[test]
    fn an_unknown_outcome_takes_effect_late_or_never() {
        let history = [
            commit(1, "ab", &[('a', &[]), ('b', &[])]),
            unknown(2, "ab"),
            unknown(3, "a"),
            refusal(4, "ab", &[('b', &[1])]),
            ended(5, "a", Outcome::Refused),
            commit(6, "a", &[('a', &[1])]),
            read(&[('a', &[1, 6, 2])]),
        ];
        assert_eq!([in_sequence(&history), concurrent(&history), concurrent(&[])], ["passes"; 3]);
    }

    #[test]
    fn a_list_holds_each_committed_id_once_and_no_other() {
        let after = |first, list| in_sequence(&[first, read(&[('a', list)])]);
        assert_eq!(after(unknown(1, "a"), &[1, 1]), "applied twice");
        assert_eq!(in_sequence(&[commit(1, "a", &[('a', &[1])])]), "applied twice");
        assert_eq!(after(unknown(1, "a"), &[2]), "never written");
        assert_eq!(after(unknown(1, "b"), &[1]), "never written");
        assert_eq!(after(refusal(1, "a", &[]), &[1]), "aborted write visible");
        assert_eq!(after(ended(1, "a", Outcome::Refused), &[1]), "aborted write visible");
        assert_eq!(after(commit(1, "a", &[('a', &[])]), &[]), "write lost");
        assert_eq!(after(commit(1, "a", &[]), &[1]), "invalid history");
        assert_eq!(concurrent(&[unknown(1, "a"), unknown(1, "b")]), "invalid history");
    }

    #[test]
    fn two_appends_to_one_version_diverge() {
        assert_eq!(concurrent(&[1, 2].map(|id| commit(id, "a", &[('a', &[])]))), "lists diverge");
    }

    #[test]
    fn half_a_transaction_is_not_atomic() {
        for writer in [unknown(1, "ab"), commit(1, "ab", &[('a', &[]), ('b', &[])])] {
            assert_eq!(concurrent(&[writer, read(&[('a', &[1]), ('b', &[])])]), "not atomic");
        }
    }

    #[test]
    fn cycles_of_reads_and_writes_are_not_serializable() {
        let empty: Read<'_> = &[('a', &[]), ('b', &[])];
        let write_skew = [commit(1, "a", empty), commit(2, "b", empty)];
        let opposite_orders = [unknown(1, "ab"), unknown(2, "ab"), read(&[('a', &[1, 2]), ('b', &[2, 1])])];
        let forks = [read(&[('a', &[1]), ('b', &[])]), read(&[('a', &[]), ('b', &[2])])];
        let long_fork = [[unknown(1, "a"), unknown(2, "b")], forks].concat();
        for history in [&write_skew[..], &opposite_orders, &long_fork] {
            assert_eq!(concurrent(history), "not serializable", "{history:?}");
        }
    }

    #[test]
    fn an_order_against_real_time_is_not_serializable() {
        let stale_read = [unknown(1, "ab"), read(&[('a', &[1])]), read(&[('b', &[])])];
        let dirty_refusal = [unknown(1, "a"), refusal(2, "a", &[('a', &[1])]), read(&[('a', &[])])];
        let read_of_the_future = [read(&[('a', &[1])]), read(&[]), unknown(1, "a")];
        for history in [stale_read, dirty_refusal, read_of_the_future] {
            assert_eq!([concurrent(&history), in_sequence(&history)], ["passes", "not serializable"]);
        }
    }
}
