// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The web page of a cluster with several operators.

use super::{Provider, SHOP, assert_unmarked, scopes::provider_with_records};
use crate::ui::{Ui, browser::Browser, refresh};

const ZONES: &str = "cy.nodes().map(node => node.data('name')).sort().join()";

fn choose(browser: &mut Browser, id: &str, value: &str) {
    browser.eval(&format!(
        "{id}.value = {value:?}; {id}.dispatchEvent(new Event('change'))"
    ));
}

#[test]
fn page_shows_operators_changes_and_chains_and_its_url_holds_the_view() {
    let provider = Provider::start();
    provider.plant();
    provider.raise_alarm(SHOP, "first");
    provider
        .run("zone quarantine zqx --reason web-shell")
        .ends(0);
    let ui = Ui::with_profile(&provider.world.cluster.profile_directory);
    let mut browser = Browser::start(1280, 800);
    browser.open(&ui.url);
    browser.shows("#quarantines", &["In quarantine: zqx-app"]);
    browser.click_on_map("zone-200");
    browser.shows(".event", &["/etc/shop.conf", "Would be denied", "Denied"]);
    browser.screenshot("ui-operators");

    choose(&mut browser, "operator", "zqx");
    browser.shows("#toolbar", &["Neighbours of zqx", "2 edges"]);
    assert_eq!(browser.map(ZONES), "outside,shop-web,⊘ zqx-app");
    browser.enter("#search", "shop-");
    browser.shows("#toolbar", &["Neighbours of “shop-”", "5 zones · 3 edges"]);
    browser.eval("history.back()");
    browser.shows("#toolbar", &["Neighbours of zqx"]);
    browser.eval("document.body.id = 'old'; location.reload()");
    browser.shows("body:not(#old) #toolbar", &["Neighbours of zqx", "2 edges"]);
    browser.click("#unfocus");
    browser.enter("#search", "idle");
    browser.shows("#toolbar", &["Neighbours of shop-idle", "1 zone"]);
    browser.click("#unfocus");

    // The list follows the data while text in it is selected.
    browser.click("[data-view=alarms]");
    browser.shows(
        "#view-alarms",
        &["dsictl audit ls --zone shop-web", "dsictl alarms ack "],
    );
    browser.eval("getSelection().selectAllChildren(document.querySelector('#view-alarms small'))");
    provider.raise_alarm(201, "second");
    refresh(&mut browser);
    browser.shows("#view-alarms", &["first", "second"]);

    browser.click("[data-view=reach]");
    browser.enter("#from", "shop");
    browser.enter("#to", "zqx");
    browser.click("#question button");
    browser.shows("#chains", &["shop-web → proxy → zqx-app", "3128"]);
    browser.screenshot("ui-reach");

    // A new zone gets the ScID of `shop-db`.
    provider
        .apply(
            |text| {
                text.replace("shop-db", "shop-cache")
                    .replace("5432", "6379")
            },
            "--confirm-within 10m",
        )
        .ends(0);
    refresh(&mut browser);
    browser.shows("#active-policy", &["Policy 2", "rolls back in"]);
    browser.click("[data-view=policies]");
    browser.eval("[...document.querySelectorAll('#history button')].find(button => button.innerText === '2').click()");
    browser.shows("#changes", &["6379", "5432"]);
    browser.screenshot("ui-changes");
    browser.click("[data-view=map]");
    assert_eq!(
        browser.map(ZONES),
        "outside,shop-db (former),shop-web,⊘ zqx-app"
    );

    browser.resize(390, 844);
    for view in ["nodes", "alarms", "policies", "reach", "map"] {
        browser.click(&format!("[data-view={view}]"));
        let fits = "[document.documentElement, ...document.querySelectorAll('main')].every(box => box.scrollWidth <= innerWidth)";
        browser.screenshot(&format!("ui-narrow-{view}"));
        assert_eq!(browser.eval(fits), true, "{view}");
    }
    browser.assert_clean(&ui.origin());
}

#[test]
fn page_gives_a_limited_administrator_nothing_of_another_operator() {
    let (provider, _) = provider_with_records();
    let dora = provider.dora();
    let ui = Ui::with_profile(&dora.profile());
    let mut browser = Browser::start(1280, 800);
    browser.open(&ui.url);
    browser.shows("#shown", &["3 edges"]);
    assert_eq!(
        browser.map(ZONES),
        "another zone,outside,shop-db,shop-web,⊘ shop-idle"
    );
    assert_eq!(browser.shows("#problems", &[]), "");
    browser.click_on_map("zone-200");
    browser.shows(
        "#details",
        &[
            "another zone → shop-web",
            "api.shop.example",
            "/etc/shop.conf",
        ],
    );
    browser.click("#details .row");
    browser.shows(".explanation", &["No rule allows it"]);
    browser.screenshot("ui-limited");
    assert_unmarked(
        "the page",
        browser
            .eval("document.documentElement.outerHTML")
            .as_str()
            .unwrap(),
    );

    for query in [
        "{ overview: { seconds: 3600 } }",
        "{ flows: { seconds: 3600 } }",
        "{ flows: { seconds: 3600, zone: 300 } }",
        "{ events: { seconds: 3600 } }",
        "{ diff: { before: 1, after: 1 } }",
        "{ reach: { from: 'shop', to: '300' } }",
    ] {
        let answer = browser.eval(&format!(
            "import('/api.js').then(api => api.query({query})).catch(problem => problem.message)"
        ));
        assert_unmarked(query, &answer.to_string());
    }
    browser.assert_clean(&ui.origin());
}
