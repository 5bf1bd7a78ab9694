//! Large, malformed and unread frames cost at most their own connection.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, Node, Scratch, Shell, four_letter_word, soak};
use holdfast_types::Random;
use holdfast_zookeeper_wire::{Acl, Client, Code, Op, Request, flags};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{LARGEST_FRAME, TIMEOUT, connect, expect_closed, pipeline, read, start};

/// Less than any timeout of the server.
const AT_ONCE: Duration = Duration::from_secs(5);

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn requests_work_up_to_each_limit() -> Result<()> {
    let cluster = Cluster::start_with(3, &super::largest_requests()).await?;
    let servers = cluster.wait_zookeeper().await?;
    let mut client = connect(servers[(cluster.wait_leader().await? + 1) % 3]).await?;
    let with_acl = |entries| Request {
        acl: (0..entries).flat_map(Acl::world).collect(),
        ..Request::create("/acl", "", 0)
    };
    let named = |bytes: usize| Request::create(format!("/{}", "n".repeat(bytes - 1)), "", 0);
    let multi = |count| Request::multi(vec![Request::create("/acl/", "", flags::SEQUENTIAL); count]);
    let reads =
        |count| Request { op: Op::MultiRead, ..Request::multi(vec![Request::new(Op::GetData, "/"); count]) };
    client.run(Request::set("/", vec![7; LARGEST_FRAME - 21])).await?;
    client.run(Request::set("/", vec![7; 4_000_000 - 21])).await?;
    for requests in [
        [with_acl(33), with_acl(32)],
        [named(4_097), named(4_096)],
        [multi(10_001), multi(10_000)],
        [reads(9), reads(8)],
    ] {
        let responses = pipeline(&mut client, &requests).await?;
        assert_eq!(
            [responses[0].error(), responses[1].error()],
            [Code::BAD_ARGUMENTS, Code::OK],
            "{:?}",
            requests[0].op
        );
    }
    ensure!(read(&mut client, Op::GetChildren, "/acl").await?.names.len() == 10_000);
    client.stream.write_u32(u32::try_from(LARGEST_FRAME)? + 1).await?;
    timeout(AT_ONCE, expect_closed(&mut client)).await?
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_largest_znode_passes_through_a_restart_a_backup_and_a_snapshot() -> Result<()> {
    let options = super::largest_requests();
    let mut source = Cluster::start_with(1, &options).await?;
    let mut data = vec![0; LARGEST_FRAME - 21];
    rand::fill(&mut data[..]);
    connect(source.wait_zookeeper().await?[0]).await?.run(Request::set("/", data.clone())).await?;
    source.node_mut(0).restart()?;
    source.wait_serving().await?;

    let files = Scratch::durable()?;
    let backup = files.path().join("backup").display().to_string();
    let node = Node::new(&Binary::locate()?, files.path(), "restored", options.clone())?;
    let shell = Shell::at(&source.endpoints())?;
    shell.text(&["backup", &backup])?;
    shell.text(&["restore", &backup, "--copy", "--data-dir", &node.data_dir().to_string_lossy()])?;
    drop(source);
    let mut cluster = Cluster::resume(vec![node], files).await?;
    let joined = cluster.start_another(&options).await?;
    cluster.add_voter(joined).await?;
    let mut client = connect(cluster.wait_zookeeper().await?[joined]).await?;
    ensure!(read(&mut client, Op::GetData, "/").await?.data.is_some_and(|found| found == data));
    Ok(())
}

#[tokio::test]
async fn a_bad_frame_closes_its_connection_and_keeps_the_session() -> Result<()> {
    let (_cluster, servers) = start(1).await?;
    let server = servers[0];
    let mut other = connect(servers[0]).await?;
    for start in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0x16, 3, 1, 2, 0], &[0, 0, 0, 1, 0], &[255; 4]] {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(start).await?;
        ensure!(timeout(AT_ONCE, stream.read_u8()).await?.is_err());
    }
    let resume = connect(server).await?.resume;
    for (request, code) in [
        (Request::multi([Request::multi([])]), Code::MALFORMED),
        (Request::new(Op::Error, ""), Code::UNIMPLEMENTED),
        (Request::new(Op::Sasl, ""), Code::AUTH_FAILED),
    ] {
        let mut client = Client::connect(server, resume.clone()).await?;
        ensure!(client.call(request).await?.error == code);
        timeout(AT_ONCE, expect_closed(&mut client)).await??;
    }
    let mut random = Random::new(soak::seed(1)?);
    let ops: Vec<_> = (0..=107).filter_map(Op::from_repr).collect();
    for _ in 0..soak::amount(100, 20_000) {
        let mut client = connect(server).await?;
        let mut frames = Vec::new();
        for _ in 0..8 {
            let mut any = || Request {
                op: ops[random.index(ops.len())],
                watch: true,
                ..Request::create(
                    ["/a", "/a/b", "/a/"][random.index(3)],
                    "u:p",
                    random.u32_below(5).cast_signed(),
                )
            };
            Request { parts: vec![any(), any()], data_watches: vec![String::new()], ..any() }
                .encode(1, &mut frames);
        }
        for _ in 0..random.below(6) {
            let at = random.index(frames.len());
            frames[at] = [0, 1, b'/', 127, 128, 255][random.index(6)];
        }
        client.stream.write_all(&frames).await?;
        drop(client.stream.shutdown().await);
        drop(timeout(TIMEOUT, client.stream.read_to_end(&mut frames)).await?);
        other.run(Request::new(Op::Exists, "/zookeeper")).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_watcher_that_does_not_read_is_closed_before_it_misses_an_event() -> Result<()> {
    let (_cluster, servers) = start(1).await?;
    let mut writer = connect(servers[0]).await?;
    let mut slow = connect(servers[0]).await?;
    let path = format!("/{}", "n".repeat(4_000));
    writer.run(Request::create(&path, "", 0)).await?;
    slow.run(Request::new(Op::AddWatch, &path)).await?;
    let mut zxids = Vec::new();
    for _ in 0..90 {
        let written = writer.run(Request::multi(vec![Request::set(&path, ""); 250])).await?;
        zxids.extend(written.parts.iter().map(|part| part.stat.mzxid));
    }
    ensure!(slow.call(Request::new(Op::Exists, "/")).await.is_err());
    ensure!(!slow.events.is_empty() && slow.events.iter().zip(zxids).all(|(event, zxid)| event.zxid == zxid));
    Ok(())
}

#[tokio::test]
async fn four_letter_words_give_roles_and_counts() -> Result<()> {
    let (cluster, servers) = start(3).await?;
    let leader = cluster.wait_leader().await?;
    let mut client = connect(servers[leader]).await?;
    client.run(Request::watching(Op::Exists, "/")).await?;
    for (node, word, expected) in [
        (0, "ruok\n", "imok"),
        (
            0,
            "mntr",
            "zk_server_state\tleader\nzk_quorum_size\t3\nzk_num_alive_connections\t1\nzk_znode_count\t4\nzk_watch_count\t1\n",
        ),
        (0, "mntr", "zk_synced_followers\t2\n"),
        (1, "srvr\r\n", "Mode: follower\nNode count: 4\n"),
        (1, "conf", "minSessionTimeout=4000\n"),
        (1, "dump", "supports only"),
    ] {
        let text = four_letter_word(servers[(leader + node) % 3], word).await?;
        ensure!(text.contains(expected), "{word}: {text}");
    }
    // Go's client needs these lines, in this order.
    let text = four_letter_word(servers[0], "srvr").await?;
    let names = Vec::from_iter(text.lines().filter_map(|line| line.split(':').next())).join(",");
    ensure!(
        names
            == "Zookeeper version,Latency min/avg/max,Received,Sent,Connections,Outstanding,Zxid,Mode,Node count"
    );
    ensure!(text.contains(", built on 01/01/1970 00:00 GMT\n"), "{text}");
    Ok(())
}
