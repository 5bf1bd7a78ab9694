//! Every page of the console aimed at the secrets, and every page that those link to.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use holdfast_tests::harness::in_checkout;
use reqwest::Method;

use super::{KEYS, MARKER, Planted, revealed};
use crate::access::routes::Api;

async fn page(api: &Api, href: &str) -> Result<(u16, String)> {
    let response = api.request(Method::GET, &format!("/console/{href}")).send().await?;
    Ok((response.status().as_u16(), response.text().await?))
}

/// Returns each route of the console with the parameters of a key, of a folder, and of a release.
fn starts(planted: &Planted) -> Result<Vec<String>> {
    let source = std::fs::read_to_string(in_checkout("service/console/src/lib.rs"))?;
    let routes = source.split("\"/console/").skip(1).filter_map(|rest| rest.split('"').next());
    let mut hrefs = Vec::new();
    for route in routes.filter(|route| !route.contains('{')) {
        for (key, revision) in KEYS.into_iter().zip([planted.first, planted.last]) {
            hrefs.push(format!("{route}?key={key}&revision={revision}"));
            hrefs.push(format!("{route}?prefix={}&revision={revision}", &key[..8]));
        }
        hrefs.push(format!("{route}?prefix=prod/&release=v1"));
    }
    ensure!(hrefs.len() > 100, "the routes were not found");
    Ok(hrefs)
}

/// Follows all links but those that reveal a value. Returns the status of each page, and those links.
async fn crawl(api: &Api, mut pending: Vec<String>) -> Result<(BTreeMap<String, u16>, BTreeSet<String>)> {
    let mut statuses = BTreeMap::new();
    let mut revealing = BTreeSet::new();
    while let Some(href) = pending.pop() {
        if statuses.contains_key(&href) {
            continue;
        }
        let (status, html) = page(api, &href).await?;
        ensure!(!html.contains(MARKER), "{href} has {:?}", revealed(&html));
        statuses.insert(href, status);
        for link in html.split(" href=\"").skip(1).filter_map(|rest| rest.split('"').next()) {
            let link = link.replace("&#38;", "&").replace("&amp;", "&");
            if link.contains("reveal=") {
                revealing.insert(link);
            } else if link.contains("key=") || link.contains("prefix=") {
                pending.push(link);
            }
        }
    }
    Ok((statuses, revealing))
}

#[tokio::test]
async fn no_page_has_a_secret_value_unasked_and_a_link_shows_only_one() -> Result<()> {
    let planted = Planted::new(1).await?;
    let owner = planted.api(&planted.owner)?;
    let viewer = planted.api(&planted.viewer)?;
    let (statuses, links) = crawl(&owner, starts(&planted)?).await?;
    let links = Vec::from_iter(links.into_iter().filter(|link| !link.starts_with("sign-in")));
    let mut pages = BTreeSet::new();
    for link in &links {
        let shown = revealed(&page(&owner, link).await?.1);
        ensure!(shown.len() <= 1, "{link} shows {shown:?}");
        pages.extend(link.split('?').next().filter(|_| !shown.is_empty()));
        let (status, html) = page(&viewer, link).await?;
        ensure!(status == 403 && !html.contains(MARKER), "{link}: {status}");
    }
    let expected = [
        "config",
        "delete",
        "prefix-diff",
        "prefix-rollback",
        "publish",
        "rollback",
        "unreleased",
        "version",
    ];
    assert_eq!(Vec::from_iter(pages), expected);

    let (of_viewer, links) = crawl(&viewer, starts(&planted)?).await?;
    ensure!(links.is_empty(), "a viewer is offered {links:?}");
    for (href, status) in of_viewer {
        ensure!(statuses.get(&href).is_none_or(|of_owner| *of_owner == status), "{href}: {status}");
    }

    for api in [&owner, &viewer] {
        ensure!(page(api, &format!("config?q={}", &MARKER[1..])).await?.1.contains("No key matches"));
        let base = planted.first.to_string();
        for (href, form) in [
            (
                format!("edit?key={}", KEYS[1]),
                [("value", "new"), ("content_type", "text/plain"), ("base", &base)],
            ),
            (
                "document?prefix=prod/".to_owned(),
                [("text", "db: {password: new}"), ("format", "yaml"), ("base", &base)],
            ),
        ] {
            let body = form.map(|(name, value)| format!("{name}={}", value.replace(' ', "+"))).join("&");
            let post = api.request(Method::POST, &format!("/console/{href}")).body(body);
            let html =
                post.header("Content-Type", "application/x-www-form-urlencoded").send().await?.text().await?;
            ensure!(html.contains("id=\"editor\"") && !html.contains(MARKER), "{href}: {html}");
        }
    }
    let rollback = page(&owner, &format!("prefix-rollback?prefix=prod/&revision={}", planted.first)).await?.1;
    ensure!(rollback.contains("changes secret values: prod/db/password<"), "{rollback}");
    Ok(())
}
