#[test]
fn karma_survives_a_partition() {
    interbot::sim::Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.partition([&ann], [&bob]);
        ann.counter("karma").add("rust", 1).await.unwrap();
        bob.counter("karma").add("rust", 1).await.unwrap();
        sim.heal_and_settle().await;
        assert_eq!(ann.counter("karma").get("rust").await, Ok(2));
    });
}
