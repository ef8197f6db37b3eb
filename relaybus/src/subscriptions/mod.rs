//! Subscribing and catching up: how a handler gets exactly the events that belong to it. `bus/subscriber` and `admin/backfill.rs`
//! build on this module.
//!
//! A worker stores each new subscription with a *mark*, which divides the store's commits into before and after. The
//! subscription must get every event of its type that commits after the mark. The first subscription of a type may also
//! take the *waiting* events, which have never had a delivery. A *catch-up* adds the missing deliveries and clears the mark.
//!
//! **Invariant:** a subscription without a mark has a delivery for every stored event that it must get. A worker that knows
//! of a mark claims nothing for its handler.
//!
//! | Interleaving | Rule | Where |
//! | --- | --- | --- |
//! | Two workers both seem to be first | They decide under the store's lock. | `terms` |
//! | A publisher sees the subscription before its mark is taken | The mark is taken before the subscription commits. | The store |
//! | A publisher with an outdated cache commits behind the search | The catch-up advances the version, and waits for the open publishers. | `announce` |
//! | A late event's follower has its delivery first | The worker holds the subscription, as it was before the claim was sent. | The dispatcher |
//! | That follower has another type | The worker holds the whole handler. | The dispatcher |
//! | One first handler's delivery ends an event's waiting | All handlers of a mark get an event in one transaction, and their decisions are recorded before that. | `catch_up` |
//! | A later subscription or a backfill ends it | Marks are served in order, and before a backfill of their types. | `catch_up`, `admin::backfill` |
//! | An event that still lacks its delivery is purged, erased or handed over | Each of these completes the catch-up first. | Their callers |
//! | A worker dies during a catch-up | The mark remains, and every step can be repeated. | `catch_up` |

pub(crate) mod announce;
pub(crate) mod catch_up;
pub(crate) mod terms;
