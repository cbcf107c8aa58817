//! Decodes arbitrary arguments and answers of commands, for the tests here and for the fuzz target.

use control::{Command, Failure};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes the bytes as a failure, and as the arguments and the answer of each command with a nested type. Returns whether any
/// decoder accepts them.
pub(crate) fn values(bytes: &[u8]) -> bool {
    macro_rules! any {
        ($($command:ident)+) => {
            $(round_trip::<control::$command>(bytes) | round_trip::<<control::$command as Command>::Answer>(bytes))|+
        };
    }
    round_trip::<Failure>(bytes)
        | any!(Inspect Insert Weights Members Servers Info Metrics Activity Follow Watch Messages CallKey Pass Observe Bench)
        | any!(Ready Kinds Active Tables Table DumpTable LoadTable AlterTable ListGroups Locks Shards InspectKey)
        | any!(BackUpStore RecoverStore ListKeys Status Risks Depart)
        | any!(ReadCatalog ListDurableKeys ReadRows FollowLog ReadStream QueryIndex Atomically)
        | any!(ListRuns ShowRun ChangeRun AwaitRun CheckWorkflows)
        | any!(DeletePrefix ChangeRunsOnce ExportKinds DescribeImport ImportRows CountMatching)
        | any!(SkipEvent RescanFeed DeleteKeys ResumeRun FindRuns ChangeRuns CountRuns OperateQueue)
}

/// A decoded value must encode to bytes that decode to it again.
fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> bool {
    let encode = |value: T| postcard::to_vec(&value).expect("a decoded value encodes");
    let Ok(encoded) = postcard::from_bytes(bytes).map(encode) else { return false };
    assert_eq!(postcard::from_bytes(&encoded).map(encode), Ok(encoded), "{}", std::any::type_name::<T>());
    true
}
