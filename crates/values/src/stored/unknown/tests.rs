use std::collections::{BTreeMap, BTreeSet};

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::{Place, Unknown};
use crate::stored::Value;
use crate::stored::{decode, decode_noting, encode, forms};

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Item {
    id: u8,
    n: u8,
}

#[derive(Default, Serialize, Deserialize)]
struct Places {
    first: Option<Item>,
    second: Option<Item>,
}

/// Reads a stored value as a `T`, changes it, and returns what is stored then. Quotes are left out of both.
fn changed<T: Serialize + DeserializeOwned>(
    stored: &str,
    change: impl FnOnce(&mut T),
) -> Result<String, String> {
    let stored = encode(&stored.replace('\'', "\"").parse::<Value>().unwrap()).unwrap();
    let (mut value, ignored) = decode_noting::<T>(&stored).unwrap();
    let unknown = Unknown::of(&stored, &ignored, &forms::rewrite::<T>)?;
    change(&mut value);
    let mut written = encode(&value).unwrap();
    if let Some(unknown) = unknown {
        written = unknown.carry_into(&written, Place::State)?.encode();
    }
    decode::<T>(&written).expect("this build reads what it writes");
    Ok(decode::<Value>(&written).unwrap().to_string().replace('"', ""))
}

const LIST: &str = "[{'id':1,'n':0,'x':10},{'id':2,'n':0,'x':20}]";

#[test]
fn a_field_stays_with_its_struct_at_any_depth() {
    let written = changed("{'x':[1],'first':{'x':2,'id':1,'n':1}}", |places: &mut Places| {
        places.first.as_mut().unwrap().n = 5;
    });
    assert_eq!(written.unwrap(), "{first:{id:1,n:5,x:2},second:null,x:[1]}");
    let stored = "{'a':{'id':1,'n':0,'x':1},'b':{'id':2,'n':0,'x':2}}";
    let written = changed(stored, |items: &mut BTreeMap<String, Item>| {
        items.remove("a");
        items.get_mut("b").unwrap().n = 1;
    });
    assert_eq!(written.unwrap(), "{b:{id:2,n:1,x:2}}");
}

#[test]
fn a_field_follows_its_element_through_a_list() {
    let list = |change: fn(&mut Vec<Item>)| changed(LIST, change).unwrap();
    assert_eq!(list(|items| items.reverse()), "[{id:2,n:0,x:20},{id:1,n:0,x:10}]");
    assert_eq!(list(|items| drop(items.drain(..1))), "[{id:2,n:0,x:20}]");
    assert_eq!(
        list(|items| items.insert(0, Item::default())),
        "[{id:0,n:0},{id:1,n:0,x:10},{id:2,n:0,x:20}]"
    );
    assert_eq!(
        list(|items| items.iter_mut().for_each(|item| item.n = 7)),
        "[{id:1,n:7,x:10},{id:2,n:7,x:20}]"
    );
}

#[test]
fn a_change_fails_if_a_struct_may_have_been_replaced() {
    for item in [Item { id: 9, n: 9 }, Item { id: 9, n: 0 }] {
        assert!(changed(LIST, |items: &mut Vec<Item>| items[1] = item.clone()).unwrap_err().contains("`x`"));
        assert!(
            changed("{'first':{'id':1,'n':0,'x':1}}", |places: &mut Places| places.first = Some(item))
                .is_err()
        );
    }
}

#[test]
fn a_struct_without_a_name_may_grow_and_only_a_key_lets_it_change_a_number() {
    #[derive(Serialize, Deserialize)]
    struct Phone {
        country: u8,
        number: u64,
        calls: Vec<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct State {
        phone: Phone,
        others: BTreeMap<String, Phone>,
    }
    let stored = "{'phone':{'country':1,'number':4,'calls':[1],'x':true},
        'others':{'ada':{'country':1,'number':5,'calls':[],'x':true}}}";
    let kept = |change: fn(&mut State)| changed(stored, change).map(|state| state.matches("x:true").count());
    assert_eq!(kept(|state| state.phone.calls.push(2)), Ok(2));
    assert_eq!(kept(|state| state.others.get_mut("ada").unwrap().number = 6), Ok(2));
    assert!(kept(|state| state.phone.number = 6).unwrap_err().contains("`x`"));
    assert!(kept(|state| state.phone.calls = vec![2, 3]).unwrap_err().contains("`x`"));
}

#[test]
fn a_text_may_name_its_struct_and_a_variant_or_a_decimal_does_not() {
    #[derive(Serialize, Deserialize)]
    enum Status {
        Open,
        Paid,
    }
    #[derive(Serialize, Deserialize)]
    struct Bill {
        phone: String,
        status: Status,
        total: rust_decimal::Decimal,
    }
    #[derive(Serialize, Deserialize)]
    struct State {
        name: String,
        bill: Bill,
    }
    let stored = "{'name':'a','y':1,'bill':{'phone':'12','status':'Open','total':'1.5','x':true}}";
    let written = changed(stored, |state: &mut State| {
        state.name.push('b');
        state.bill.status = Status::Paid;
        state.bill.total = 2.into();
    });
    assert_eq!(written.unwrap(), "{name:ab,bill:{phone:12,status:Paid,total:2,x:true},y:1}");
    assert!(changed(stored, |state: &mut State| state.bill.phone.push('3')).unwrap_err().contains("`x`"));
}

#[test]
fn a_field_follows_its_element_through_a_set_that_has_another_order() {
    let stored = "[{'id':2,'n':0,'x':20},{'id':1,'n':0,'x':10}]";
    let written = changed(stored, |items: &mut BTreeSet<Item>| items.retain(|item| item.id == 1));
    assert_eq!(written.unwrap(), "[{id:1,n:0,x:10}]");
}

#[test]
fn a_field_follows_a_struct_that_moves() {
    let moved = |stored| changed(stored, |places: &mut Places| places.second = places.first.take()).unwrap();
    let wanted = "{first:null,second:{id:1,n:0,x:1}}";
    assert_eq!(moved("{'first':{'id':1,'n':0,'x':1}}"), wanted);
    assert_eq!(moved("{'first':{'id':1,'n':0,'x':1},'second':{'id':2,'n':0,'x':2}}"), wanted);
}

#[test]
fn a_field_does_not_pass_to_the_struct_that_takes_its_place() {
    let stored = "{'first':{'id':1,'n':0,'x':1}}";
    let written =
        changed(stored, |places: &mut Places| places.second = places.first.replace(Item { id: 2, n: 5 }));
    assert_eq!(written.unwrap(), "{first:{id:2,n:5},second:{id:1,n:0,x:1}}");
    let written = changed(stored, |places: &mut Places| {
        *places = Places { first: Some(Item { id: 2, n: 5 }), second: Some(Item { id: 1, n: 1 }) };
    });
    assert!(written.unwrap_err().contains("`x`"));
}

#[test]
fn the_unknown_fields_of_a_flattened_struct_are_kept() {
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        item: Item,
    }
    assert_eq!(changed("{'x':3,'id':1,'n':0}", |flat: &mut Flat| flat.item.n = 1).unwrap(), "{id:1,n:1,x:3}");
}

#[test]
fn a_field_is_removed_or_renamed_beside_a_part_that_is_read_without_its_type() {
    #[derive(Serialize, Deserialize)]
    struct Mixed {
        meta: Value,
        #[serde(alias = "old")]
        new: u8,
        #[serde(default, skip_serializing, rename = "fax")]
        _fax: IgnoredAny,
    }
    let written = changed("{'meta':{'a':1},'old':1,'fax':2,'x':3}", |mixed: &mut Mixed| mixed.new = 5);
    assert_eq!(written.unwrap(), "{meta:{a:1},new:5,x:3}");
}

#[test]
fn a_change_fails_if_a_struct_may_have_moved_and_changed() {
    let shift = |items: &mut Vec<Item>| *items = vec![items[1].clone(), Item { id: 1, n: 1 }];
    assert!(changed(LIST, shift).unwrap_err().contains("`x`"));
    let written = changed("[{'id':1,'n':0,'x':null},{'id':2,'n':0,'x':null}]", shift);
    assert_eq!(written.unwrap(), "[{id:2,n:0,x:null},{id:1,n:1}]");
}

#[test]
fn aliases_and_removed_fields_are_not_kept() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "old")]
        new: u8,
        #[serde(default, skip_serializing, rename = "gone")]
        _gone: IgnoredAny,
    }
    let written = changed("{'old':1,'gone':2,'x':3}", |renamed: &mut Renamed| renamed.new += 1);
    assert_eq!(written.unwrap(), "{new:2,x:3}");
}

#[test]
fn entries_that_a_type_drops_when_it_reads_do_not_return() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "BTreeMap<String, u8>")]
    struct Positive(BTreeMap<String, u8>);
    impl From<BTreeMap<String, u8>> for Positive {
        fn from(all: BTreeMap<String, u8>) -> Self {
            Self(all.into_iter().filter(|(_, count)| *count > 0).collect())
        }
    }
    let zeros: String = (0..100).map(|number| format!("'{number}':0,")).collect();
    assert_eq!(changed(&format!("{{{zeros}'a':1}}"), |_: &mut Positive| ()).unwrap(), "{a:1}");
}
