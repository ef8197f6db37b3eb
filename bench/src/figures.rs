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
    /// The value of each round. Empty for ratios of medians and for single measurements.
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

    /// Adds the value of each round.
    pub(crate) fn with_samples(mut self, samples: Vec<f64>) -> Self {
        self.samples = samples;
        self
    }

    /// A rate per second.
    pub(crate) fn rate(name: &str, value: f64) -> Self {
        Self::new(name, value, "per second")
    }

    /// A time in microseconds.
    pub(crate) fn micros(name: &str, value: f64) -> Self {
        Self::new(name, value, "us")
    }

    /// A ratio between two results of the same run.
    pub(crate) fn ratio(name: &str, value: f64) -> Self {
        Self::new(name, value, "ratio")
    }
}
