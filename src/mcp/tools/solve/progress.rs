//! Follows the frames of a solve, and turns them into progress notifications.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use weir_http::error::HttpProblem;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::stream::frame::{End, EndReason, FrameBody, StreamError};
use weir_runtime::moment::Moment;
use weir_session::error::NodeError;
use weir_session::query::ReadResult;
use weir_solver::advanced::Decimal;
use weir_stream::frame_channel::FrameReceiver;

use crate::tool::Call;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// What a session's frames say about its solve.
#[derive(Default)]
pub(crate) struct History {
    /// Why the current method was chosen.
    pub reason: String,
    pub warnings: Vec<Warning>,
    error: Option<StreamError>,
    end: Option<End>,
    notifications: u64,
    next_notification: Moment,
}

impl History {
    /// Reads `frames` and reports progress until `read` has returned the solution.
    ///
    /// # Errors
    /// Gives the diagnosis if the solve has ended without converging.
    pub(crate) async fn follow(
        &mut self,
        call: &Call,
        mut frames: FrameReceiver,
        read: impl Future<Output = Result<(ReadResult, bool), NodeError>>,
    ) -> Result<(ReadResult, bool), HttpProblem> {
        // The first batch says why the method was chosen.
        self.next_batch(call, &mut frames).await;
        let mut read = pin!(read);
        let result = loop {
            match select(read.as_mut(), pin!(self.next_batch(call, &mut frames))).await {
                Either::Left((result, _)) => break result?,
                Either::Right((true, _)) => {}
                Either::Right((false, _)) => break read.await?,
            }
        };
        // The diagnosis is in the last frames.
        while result.0.status.end_reason.is_some() && self.next_batch(call, &mut frames).await {}
        match self.end.take().filter(|end| end.reason != EndReason::Converged) {
            Some(end) => Err(self.failure(end).into()),
            None => Ok(result),
        }
    }

    /// Handles one batch of frames, and returns whether there was one.
    async fn next_batch(&mut self, call: &Call, frames: &mut FrameReceiver) -> bool {
        let Some(batch) = frames.next().await else { return false };
        let message = batch.frames().filter_map(|frame| self.record(&frame.body)).last();
        let now = call.access.clock.now();
        if let Some(message) = message.filter(|_| now >= self.next_notification) {
            self.next_notification = now.after(PROGRESS_INTERVAL);
            self.notifications += 1;
            call.report_progress(self.notifications, message).await;
        }
        true
    }

    /// Returns the frame's description if it shows progress.
    fn record(&mut self, frame: &FrameBody) -> Option<String> {
        match frame {
            FrameBody::SessionOpened(opened) => {
                (self.reason, self.warnings) = (opened.reasons.join("; "), opened.warnings.clone());
                return Some(format!("solving with {}", opened.method));
            }
            FrameBody::Prepared(prepared) => {
                return Some(format!("prepared {}", prepared.description));
            }
            FrameBody::IterationUpdate(update) => {
                let iteration = update.iteration;
                let residual = Decimal(update.relative_residual);
                return Some(format!("iteration {iteration}, relative residual {residual:.2}"));
            }
            FrameBody::MethodChanged(change) => {
                self.reason = format!("switched from {}: {}", change.from, change.reason);
            }
            FrameBody::Error { problem } => self.error = Some(problem.clone()),
            FrameBody::End(end) => self.end = Some(end.clone()),
            _ => {}
        }
        None
    }

    fn failure(&mut self, end: End) -> Problem {
        if let Some(StreamError { kind, detail, hint }) = self.error.take() {
            return Problem { hint, ..Problem::new(kind, detail) };
        }
        let kind = match end.reason {
            EndReason::MaxIterations => ProblemKind::IterationLimit,
            _ => ProblemKind::SessionEnded,
        };
        let residual = end
            .relative_residual
            .map(|residual| format!(" (relative residual {:.2})", Decimal(residual)));
        Problem::new(kind, format!("not solved{}: {}", residual.unwrap_or_default(), end.detail))
    }
}
