//! The data directory of a node of release 0.1 still opens.

use interbot::CommunityId;
use interbot_cluster::{ClusterConfig, Host};
use interbot_host::DataDir;
use interbot_host::transport::TcpTransport;

#[tokio::test]
async fn frozen_directory_has_its_key_cluster_and_friend() {
    let temp = tempfile::tempdir().unwrap();
    interbot_testkit::frozen::copy_files("cluster", temp.path());
    let dir = DataDir::open(&temp).unwrap();
    let ann = dir.identity().id();
    let ben = "bot1d344szj0fhd88k9vwlm2ztzrvglt4aflhghjj6w9z6nf0426pyrs363pez"
        .parse()
        .unwrap();
    assert_eq!(
        ann.to_string(),
        "bot1m7xv378yrslqzz5tzg6uv4tmk0vve52k9ju8phej2a6ew0y7v2vs6yspet"
    );

    let relay = (
        interbot::Identity::from_seed([1; 32]).id(),
        ([127, 0, 0, 1], 7800).into(),
    );
    let config = ClusterConfig::new(CommunityId::from_name("default"), Some(relay), "ann", 0);
    let transport = TcpTransport::bind("127.0.0.1:0").unwrap();
    let host = Host::start(config, dir.identity(), transport, dir.storage().unwrap()).unwrap();

    let directory = host.cluster().directory().unwrap();
    assert_eq!(directory.cluster.0[..4], [0x54, 0x8d, 0xa0, 0x33]);
    assert_eq!(directory.version.term.0, 1);
    assert_eq!((directory.controller, directory.backup), (ann, Some(ben)));
    let members: Vec<_> = directory
        .members
        .iter()
        .map(|member| (member.key, format!("{} {}", member.name, member.address)))
        .collect();
    assert_eq!(
        members,
        [
            (ann, "ann 127.0.0.1:7801".into()),
            (ben, "ben 127.0.0.1:7802".into())
        ]
    );

    assert_eq!(Vec::from_iter(host.cluster().friends()), [&ben]);
    assert_eq!(host.cluster().friend_name(&ben), Some("ben"));
}
