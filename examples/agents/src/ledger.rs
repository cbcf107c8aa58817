use clusterluck::app::prelude::*;

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Tenant {
    credits: u64,
}

#[clusterluck::server]
impl Tenant {
    pub async fn credits(&self) -> u64 {
        self.credits
    }

    pub async fn top_up(&mut self, credits: u64) -> u64 {
        self.credits = self.credits.saturating_add(credits);
        self.credits
    }

    pub async fn debit(&mut self, credits: u64) -> Result<(), String> {
        self.credits = self.credits.checked_sub(credits).ok_or("out of credits")?;
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Session {
    pub transcript: Log<Line>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Line {
    User(String),
    Assistant(String),
    Tools(Vec<String>),
}

#[clusterluck::server]
impl Session {
    pub async fn append(&mut self, line: Line) {
        self.transcript.push(line);
    }
}
