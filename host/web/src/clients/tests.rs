use super::*;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn clients(limits_loopback: bool) -> Arc<Clients> {
    Arc::new(Clients::new(&Settings {
        tls: None,
        proxies: Vec::new(),
        body_bytes_max: 1,
        read_timeout: BURST,
        connections_max: 3,
        client_connections_max: 2,
        client_rate_max: 10,
        limits_loopback,
    }))
}

#[tokio::test(start_paused = true)]
async fn a_response_counts_against_its_address_until_it_is_dropped() {
    let (clients, address) = (clients(false), ip("192.0.2.1"));
    let mut ticket = clients.begin(address).unwrap();
    ticket
        .hold(SMALL_BYTES + BODIES_BYTES_MAX / CLIENT_SHARE)
        .unwrap();
    let unsent = ticket.attach(Bytes::from_static(b"body")).split_off(2);
    let mut next = clients.begin(address).unwrap();
    assert!(next.hold(SMALL_BYTES + 1).is_err());
    drop(unsent);
    assert!(next.hold(SMALL_BYTES + 1).is_ok());
}

#[tokio::test(start_paused = true)]
async fn connection_rate_and_memory_limits_apply_per_network() {
    let (clients, one, other) = (clients(false), ip("2001:db8::1"), ip("192.0.2.1"));
    let open =
        [one, ip("2001:db8::2"), one, other, other].map(|one| clients.connect(Some(one)).unwrap());
    assert_eq!(
        open.each_ref().map(Connection::exceeded),
        [
            None,
            None,
            Some(Limit::Connections),
            None,
            Some(Limit::NodeConnections)
        ]
    );
    let refused = Vec::from_iter((0..100).filter_map(|_| clients.connect(None).ok()));
    assert_eq!(refused.len() + 2, SPARE_CONNECTIONS);
    drop(open);
    assert_eq!(clients.connections(), 0);

    let admitted = |address| (0..100).filter_map(|_| clients.begin(address).ok()).count();
    assert_eq!([one, other, ip("127.0.0.1")].map(admitted), [10, 10, 100]);
    tokio::time::advance(BURST / 2).await;
    assert_eq!(admitted(one), 5);

    let mut ticket = clients.begin(other).unwrap();
    let held =
        [BODIES_BYTES_MAX / CLIENT_SHARE, SMALL_BYTES, 1].map(|one| ticket.hold(one).is_ok());
    assert_eq!(held, [true, true, false]);
    assert_eq!(
        (0..100)
            .filter(|_| ticket.admit_user("ada").is_ok())
            .count(),
        10
    );
    drop(ticket);
    assert!(clients.begin(other).unwrap().hold(SMALL_BYTES + 1).is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_value_counts_once_for_all_watches_of_an_address() {
    let ticket = clients(false).begin(ip("192.0.2.1")).unwrap();
    let [mut first, mut second, mut third] = [(); 3].map(|()| ticket.count_watch().unwrap());
    let (shared, other) = (" ".repeat(VALUES_BYTES_MAX), " ".repeat(SMALL_BYTES + 1));
    assert!(first.hold(&shared).is_ok() && second.hold(&shared).is_ok());
    drop(first);
    assert!(third.hold(&other).is_err());
    assert!(second.hold("small").is_ok() && third.hold(&other).is_ok());
}

#[tokio::test(start_paused = true)]
async fn clients_that_have_left_are_forgotten() {
    let clients = clients(true);
    for address in 0..100_000_u32 {
        clients.begin(address.to_be_bytes().into()).unwrap();
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    assert!(clients.state.lock().usage.len() <= SWEEP_MIN);
}
