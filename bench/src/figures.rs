//! A measured value with its name, its unit and the value of each round.

/// The results of a benchmark group.
pub(crate) type Outcome = Result<Vec<Figure>, relaybus::BoxError>;

/// One measured value.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Figure {
    /// What was measured. The benchmark page looks the value up by this name.
    pub(crate) name: String,
    /// The value: the median, if there were several rounds.
    pub(crate) value: f64,
    /// The unit, such as `per second`, `ratio`, `us` or `ms`.
    pub(crate) unit: &'static str,
    /// The value of each round. Empty for single measurements.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) samples: Vec<f64>,
}

impl Figure {
    /// A single value.
    pub(crate) fn new(name: &str, value: f64, unit: &'static str) -> Self {
        Self {
            name: name.to_owned(),
            value,
            unit,
            samples: Vec::new(),
        }
    }

    /// The median of several rounds.
    pub(crate) fn median(
        name: &str,
        rounds: impl IntoIterator<Item = f64>,
        unit: &'static str,
    ) -> Self {
        let samples = Vec::from_iter(rounds);
        Self {
            name: name.to_owned(),
            value: median(samples.clone()),
            unit,
            samples,
        }
    }

    /// Divides the two measurements of each round, and takes the median of these ratios. A change in the
    /// machine's speed between rounds affects both measurements, so it cancels out.
    pub(crate) fn ratio(
        name: &str,
        dividends: impl IntoIterator<Item = f64>,
        divisors: impl IntoIterator<Item = f64>,
    ) -> Self {
        let ratios = std::iter::zip(dividends, divisors).map(|(one, other)| one / other);
        Self::median(name, ratios, "ratio")
    }

    /// A rate per second.
    pub(crate) fn rate(name: &str, value: f64) -> Self {
        Self::new(name, value, "per second")
    }
}

/// The middle value, or the lower of the two middle values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len().saturating_sub(1) / 2;
    values.get(middle).copied().unwrap_or(0.0)
}

/// Reverses the sides of a comparison in every second round, so that no side always runs first.
pub(crate) fn alternating<T>(round: usize, sides: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut sides = Vec::from_iter(sides);
    if round % 2 == 1 {
        sides.reverse();
    }
    sides
}
